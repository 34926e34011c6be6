"""The record of a *mirrored* volume, which DRBD replicates synchronously between two nodes.

The *primary* is the volume's node (`volumes.node_of`), where its pods run. The *peer* has the second copy.
With only two copies, neither node can tell a dead partner from a broken network. So this record, an
annotation of the PersistentVolume that only the leader changes, is the arbiter between them.

A *link* is one DRBD connection between the two copies. Links are numbered, and each passes through the states
ALONE, LINKING and IN_SYNC. If it breaks, the next one begins in ALONE. Four rules prevent a second writer and
the loss of acknowledged writes:

1. DRBD blocks the primary's writes when the connection is lost. The primary's agent lets them continue only
   under a link that it has not connected yet, and so has never reported as synchronized.
2. The master records IN_SYNC only on the primary's report about the current record.
3. The master makes the peer the primary only in IN_SYNC or HANDOVER. The new primary disconnects before it
   writes, which blocks the old one by rule 1.
4. A node connects at most once in each link, and notes that on its disk first. Otherwise a rebooted peer
   could connect to a blocked primary, and DRBD would then acknowledge the blocked writes without the peer.

No rule depends on a clock. The master's decisions are in `features/drbd/control/arbiter.py`,
and the node's in the agent's `features/drbd/steps.py`. A partition, or a dead node, has these results:

    link  who reaches the masters  result
    up    the primary, or neither  writes continue on both copies
    up    only the peer            a failover, after a wait for a primary that was only busy
    down  the primary              writes pause, and continue on the primary alone
    down  only the peer            the primary's writes are blocked, and the volume fails over
    down  neither                  writes are blocked until a connection returns

One gap remains. After a disk error DRBD continues with the other copy, and only the primary's agent blocks
writes until the record has the failure. A write from the time in between is lost if DRBD could not mark the
failed copy as inconsistent, the primary fails before the error is recorded, and the failed copy becomes the
primary after a reboot.
"""

import json
from collections.abc import Mapping
from dataclasses import asdict, dataclass, field, fields
from typing import TYPE_CHECKING, Final

from orchestra.base.errors import BadRequest
from orchestra.objects import volumes
from orchestra.pb import storage

if TYPE_CHECKING:
    from orchestra.pb.mirrors_v1_pb2 import MirrorReport

# This annotation of a volume says why it is not redundant right now. A redundant volume does not have it.
DEGRADED: Final = "orchestra.dev/degraded"
# The value of DEGRADED begins with this while nothing is wrong, and the nodes only need a moment.
CONNECTING: Final = "connecting to node"
# It begins with this while the peer catches up.
RESYNCHRONIZING: Final = "resynchronizing node"
# It ends with this while one of the two nodes is away.
NOT_CONNECTED: Final = "is not connected"
# This annotation lists the nodes that keep data which was overwritten after a comparison, with commas.
OVERWRITTEN_ON: Final = "orchestra.dev/overwritten-on"
# The secret with which the two nodes authenticate the current link. This annotation is never stored: the
# master adds it to the objects that it sends to these nodes.
LINK_SECRET: Final = "orchestra.dev/link-secret"

# Parameters of a StorageClass: how long a peer may be unusable before another node replaces it, and the
# interval between comparisons of the two copies.
REPLACE_SECONDS: Final = "replaceSeconds"
VERIFY_SECONDS: Final = "verifySeconds"
DEFAULT_SECONDS: Final[Mapping[str, int]] = {REPLACE_SECONDS: 600, VERIFY_SECONDS: 7 * 24 * 3600}

# The values of Mirror.state.
# The nodes are disconnected. The primary acknowledges writes by itself, so the peer's copy is out of date.
ALONE: Final = "alone"
# The nodes connect, and the peer receives the blocks that it lacks. Its copy still counts as out of date.
LINKING: Final = "linking"
# The peer has every write that was acknowledged.
IN_SYNC: Final = "in-sync"
# Like IN_SYNC, but no pod may start, and the primary gives up its role as soon as no pod uses the volume.
HANDOVER: Final = "handover"
_STATES: Final = (ALONE, LINKING, IN_SYNC, HANDOVER)

# The subfolder of the volume's home folder with the node's copy, which is a file that contains a file system.
MIRROR_FOLDER: Final = "mirror"
# Where the primary mounts that file system, relative to the home folder. It has the subfolder `data` for the
# pods, and the home folder's entry `data` is a symlink to that.
MOUNT_FOLDER: Final = f"{MIRROR_FOLDER}/mounted"
MIRRORED_DATA_FOLDER: Final = f"{MOUNT_FOLDER}/{volumes.DATA_FOLDER}"
# The subfolder of the home folder with the data that OVERWRITTEN_ON refers to.
OVERWRITTEN_FOLDER: Final = "overwritten"
# DRBD's metadata file has room for a volume of this many bytes.
SIZE_MAX: Final = 3900 << 30

# DRBD notices a dead connection within the sum of these: the interval of its pings, and their timeout.
PING_INTERVAL_SECONDS: Final = 2
PING_TIMEOUT_SECONDS: Final = 3
# A primary whose writes have been blocked for this long stops the volume's pods that must not run twice.
BLOCKED_SECONDS_MAX: Final = 10
# The status.reason of a pod that its agent has stopped, because the node could no longer write to its volume.
VOLUME_LOST: Final = "VolumeLost"


@dataclass(frozen=True, slots=True)
class Mirror:
    """The record of one mirrored volume. The field names are the keys of the annotation's JSON."""

    # Increases with each change of the record. A node's report names the serial that it refers to.
    serial: int = 1
    state: str = ALONE
    # The number of the current link. It increases whenever the state becomes ALONE, or a node is replaced.
    link: int = 1
    # The node with the second copy, or "" if none has been chosen.
    peer: str = ""
    # The link for which `peer` was chosen. A copy that the node has created before that link is left over
    # from an earlier time as the peer. DRBD does not know which of its blocks differ, so it is discarded.
    peer_since_link: int = 0
    # Except in ALONE: each node's "ADDRESS:PORT" for the current link, by the node's name.
    endpoints: dict[str, str] = field(default_factory=dict)
    # How many links have been opened to this peer since the copies were last in sync.
    attempts: int = 0
    # Whether the file system has been created on both nodes. Until then no pod starts. From then on, a
    # primary without a copy never creates an empty one.
    is_formatted: bool = False
    # Set while an existing volume is being converted. Its pods then still use the primary's plain folder.
    is_converting: bool = False
    # Former peers, which delete their copies once the volume is redundant again.
    former_peers: list[str] = field(default_factory=list)
    # Nodes whose copies a user has replaced with other data. They keep these copies under another name.
    superseded: list[str] = field(default_factory=list)
    # The link in which the primary uses its copy even if that is inconsistent, because a user has said so.
    forced_link: int = 0
    # Whether both nodes must be prepared for a comparison of the copies, by detaching a disk that fails.
    wants_verification: bool = False
    # Whether both have reported that they are, so that the primary should compare the copies now.
    may_verify: bool = False
    # The Unix time at which the copies were last compared.
    verified_at: int = 0
    # The last link that was closed during a comparison or because of its result. The peer saves the blocks
    # that differed before it connects again.
    compared_link: int = 0
    # The one node of a pair in sync whose disk has failed, or "". The other node reports on this record only
    # after a write to its own disk, which may have failed too without anybody having noticed yet.
    failing_node: str = ""
    # The time of the store's last restore from a backup after which both nodes have confirmed this record, in
    # nanoseconds since the epoch. If the store has been restored since, the record may be out of date.
    confirmed_restore_ns: int = 0

    @property
    def is_in_sync(self) -> bool:
        """Whether the peer has every acknowledged write, and so may become the primary."""
        return self.state in (IN_SYNC, HANDOVER)

    def other_nodes(self) -> list[str]:
        """Returns the nodes besides the primary that may have a copy."""
        return sorted({self.peer, *self.former_peers, *self.superseded} - {""})


def read_mirror(volume: storage.PersistentVolume) -> Mirror:
    """Returns the record of a volume for which `volumes.is_mirrored` is true. Raises: BadRequest."""
    defaults = Mirror()
    try:
        stored = json.loads(volume.metadata.annotations[volumes.MIRROR])
        # Unknown keys are skipped, because a master of a later release may have added fields.
        values = {each.name: stored[each.name] for each in fields(Mirror) if each.name in stored.keys()}  # noqa: SIM118 - only a JSON object has keys()
    except (ValueError, AttributeError, RecursionError) as error:
        raise _damaged(volume, str(error)) from None
    for name, value in values.items():
        items = value.values() if isinstance(value, dict) else value if isinstance(value, list) else ()
        is_valid = type(value) is type(getattr(defaults, name)) and all(
            isinstance(each, str) for each in items
        )
        if not is_valid or (type(value) is int and not 0 <= value < 1 << 63):
            raise _damaged(volume, f"{name} is invalid")
    mirror = Mirror(**values)
    if mirror.state not in _STATES:
        raise _damaged(volume, "state is invalid")
    if not mirror.serial or not mirror.link:
        raise _damaged(volume, "serial and link must be at least 1")
    return mirror


def _damaged(volume: storage.PersistentVolume, why: str) -> BadRequest:
    name = volume.metadata.name
    return BadRequest(f'persistentvolume "{name}" has a damaged annotation {volumes.MIRROR}: {why}')


def write_mirror(volume: storage.PersistentVolume, mirror: Mirror) -> None:
    """Stores the record in the volume, and updates the annotation MIRROR_NODES to match it."""
    annotations = volume.metadata.annotations
    annotations[volumes.MIRROR] = json.dumps({name: value for name, value in asdict(mirror).items() if value})
    annotations.pop(volumes.MIRROR_NODES, None)
    if mirror.other_nodes():
        annotations[volumes.MIRROR_NODES] = ",".join(mirror.other_nodes())


def is_copy_intact(mirror: Mirror, report: "MirrorReport") -> bool:
    """Whether the peer's report shows a readable copy that was connected in the record's current link."""
    return report.is_consistent and report.used_link == mirror.link


def uses_mirror(volume: storage.PersistentVolume) -> bool:
    """Whether the volume's pods get the mirrored file system, and not a plain folder. Raises: BadRequest."""
    return volumes.is_mirrored(volume) and not read_mirror(volume).is_converting


def why_not_redundant(volume: storage.PersistentVolume) -> str:
    """Returns why a mirrored volume would not survive the loss of its node right now, or "" if it would."""
    try:
        mirror = read_mirror(volume)
    except BadRequest as error:
        return error.message
    # The annotation DEGRADED has the details, but is written a moment after the record.
    return volume.metadata.annotations.get(DEGRADED) or ("" if mirror.is_in_sync else "it has only one copy")
