"""The part of the DRBD model that survives a crash: a copy's blocks, and its metadata.

`engine.py` changes these. `compare` decides the direction of a resynchronization from the generation UUIDs,
with the outcomes of `drbd_uuid_compare` in Linux's drivers/block/drbd/drbd_receiver.c. The model has no lost
packets within a handshake, so it lacks the rules that correct for them.
"""

import enum
from dataclasses import dataclass, field

BLOCKS = 8
# The current UUID of new metadata.
JUST_CREATED = -1
# The activity log keeps this many blocks besides those of unfinished writes. DRBD's is much larger, and so
# would hide a resynchronization that leaves blocks out.
ACTIVE_BLOCKS = 3


class Fault(enum.Enum):
    """Which writes to a copy's disk fail."""

    DATA = "data"
    DATA_AND_METADATA = "disk"


@dataclass(eq=False)
class Copy:
    """One node's image and metadata. A block's content is a number, and 0 in a new image."""

    blocks: list[int] = field(default_factory=lambda: [0] * BLOCKS)
    # The generation of the data, and the generation since which `bitmap` has tracked changes (or 0).
    current_uuid: int = JUST_CREATED
    bitmap_uuid: int = 0
    # The two previous generations, newest first.
    history: tuple[int, int] = (0, 0)
    # The blocks that may differ on the other copy.
    bitmap: set[int] = field(default_factory=set)
    # The activity log: the blocks that a primary has written last, oldest first.
    active: list[int] = field(default_factory=list)
    # DRBD's flags MDF_CONSISTENT, MDF_WAS_UP_TO_DATE, MDF_PEER_OUT_DATED, MDF_PRIMARY_IND and
    # MDF_CRASHED_PRIMARY.
    is_consistent: bool = False
    was_up_to_date: bool = False
    is_peer_outdated: bool = False
    was_primary: bool = False
    is_crashed_primary: bool = False
    fault: Fault | None = None
    # Whether the disk completes no request.
    is_hung: bool = False

    def set_bitmap_uuid(self, uuid: int) -> None:
        """Replaces the bitmap's UUID, and moves the old one into the history."""
        if self.bitmap_uuid:
            self.history = self.bitmap_uuid, self.history[0]
        self.bitmap_uuid = uuid


class Verdict(enum.Enum):
    """How one copy relates to another."""

    EQUAL = enum.auto()
    # One copy's bitmap has all differences.
    NEWER = enum.auto()
    OLDER = enum.auto()
    # All blocks have to be copied.
    MUCH_NEWER = enum.auto()
    MUCH_OLDER = enum.auto()
    # Both have changed since the generation of both bitmaps, or since an earlier one.
    SPLIT_BRAIN = enum.auto()
    OLD_SPLIT_BRAIN = enum.auto()
    UNRELATED = enum.auto()


def compare(own: Copy, other: Copy, *, is_primary: bool, is_other_primary: bool) -> Verdict:
    """Returns how `own` relates to `other`."""
    if own.current_uuid == other.current_uuid:
        if own.current_uuid == JUST_CREATED:
            return Verdict.EQUAL
        if bool(own.bitmap_uuid) != bool(other.bitmap_uuid):
            return Verdict.NEWER if own.bitmap_uuid else Verdict.OLDER
        if not (own.is_crashed_primary or other.is_crashed_primary):
            return Verdict.EQUAL
        if is_primary and is_other_primary:
            return Verdict.OLD_SPLIT_BRAIN
        is_newer = is_primary if is_primary or is_other_primary else own.is_crashed_primary
        return Verdict.NEWER if is_newer else Verdict.OLDER
    rules = (
        (own.current_uuid == JUST_CREATED, Verdict.MUCH_OLDER),
        (other.current_uuid == JUST_CREATED, Verdict.MUCH_NEWER),
        (own.current_uuid == other.bitmap_uuid, Verdict.OLDER),
        (own.current_uuid in other.history, Verdict.MUCH_OLDER),
        (other.current_uuid == own.bitmap_uuid, Verdict.NEWER),
        (other.current_uuid in own.history, Verdict.MUCH_NEWER),
        (own.bitmap_uuid == other.bitmap_uuid != 0, Verdict.SPLIT_BRAIN),
        # DRBD also takes two empty places in the histories for a common ancestor.
        (bool(set(own.history) & set(other.history)), Verdict.OLD_SPLIT_BRAIN),
    )
    return next((verdict for applies, verdict in rules if applies), Verdict.UNRELATED)
