"""The Raft core of a member that starts, made from its data directory."""

import random
from dataclasses import replace

from orchestra.store.raft.core import RaftCore
from orchestra.store.raft.encoding import decode_configuration
from orchestra.store.raft.model import Configuration, EntryKind, RaftSettings
from orchestra.store.raft.state import RestoredState
from orchestra.store.replication.settings import MemberSettings
from orchestra.store.replication.storage.datadir import DataDirectory

APPLY_BYTES_MAX = 256 * 1024


def restored_core(directory: DataDirectory, settings: MemberSettings, rng: random.Random) -> RaftCore:
    """The core, with the directory's hard state, snapshot mark and log.

    If this member was the only voter in the whole log, every entry in it is committed.
    """
    own = int(directory.identity.member_id, 16)
    hard_state = directory.hard_state
    mark = directory.mark
    entries = directory.entries
    configurations: list[Configuration] = [mark.configuration]
    configurations += [
        decode_configuration(each.data) for each in entries if each.kind is EntryKind.CONFIGURATION
    ]
    if entries and all(each.all_voters == {own} for each in configurations):
        hard_state = replace(hard_state, commit=entries[-1].index)
    return RaftCore(
        RaftSettings(
            own,
            election_ticks=settings.election_ticks,
            heartbeat_ticks=settings.heartbeat_ticks,
            apply_bytes_max=APPLY_BYTES_MAX,
            append_bytes_max=settings.append_bytes_max,
            inflight_max=settings.inflight_max,
        ),
        RestoredState(hard_state, mark, entries, mark.index),
        rng,
    )
