"""Creates a starting member's `RaftCore` from its data directory."""

import random
from dataclasses import replace

from orchestra.store.raft.core import RaftCore
from orchestra.store.raft.encoding import decode_configuration
from orchestra.store.raft.model import Configuration, EntryKind, RaftSettings
from orchestra.store.raft.state import RestoredState
from orchestra.store.replication.settings import MemberSettings
from orchestra.store.replication.storage.datadir import DataDirectory

# Limits the size of the committed entries that the core returns at one time, to be applied to the store.
APPLY_BYTES_MAX = 256 * 1024


def restore_core(directory: DataDirectory, settings: MemberSettings, rng: random.Random) -> RaftCore:
    """Returns a core that continues from the directory's hard state, snapshot and log.

    If this member was the only voter throughout the log, all entries count as committed, since it alone is a
    majority. The stored commit index may be lower, because a single-member cluster does not save that index
    each time it appends entries.
    """
    own_id = int(directory.identity.member_id, 16)
    hard_state = directory.hard_state
    metadata = directory.snapshot_metadata
    entries = directory.entries
    configurations: list[Configuration] = [metadata.configuration]
    configurations += [
        decode_configuration(each.data) for each in entries if each.kind is EntryKind.CONFIGURATION
    ]
    if entries and all(each.all_voters == {own_id} for each in configurations):
        hard_state = replace(hard_state, commit=entries[-1].index)
    return RaftCore(
        RaftSettings(
            own_id,
            election_ticks=settings.election_ticks,
            heartbeat_ticks=settings.heartbeat_ticks,
            apply_bytes_max=APPLY_BYTES_MAX,
            append_bytes_max=settings.append_bytes_max,
            inflight_max=settings.inflight_max,
        ),
        RestoredState(hard_state, metadata, entries, applied=metadata.index),
        rng,
    )
