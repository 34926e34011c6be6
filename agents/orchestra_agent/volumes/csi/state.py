"""The agent's knowledge of which CSI volumes are staged and published on the node. It does no I/O."""

import asyncio
import contextlib
from collections.abc import Callable, Iterator
from dataclasses import dataclass, field
from enum import Enum, auto

from orchestra.objects.volumes.csi import unique_name
from orchestra.pb import core
from orchestra_agent.volumes.csi.driver import DriverError
from orchestra_agent.volumes.csi.specs import Target


class Presence(Enum):
    """Whether a driver has staged or published a volume."""

    ABSENT = auto()
    # The driver may have done so, or may still be doing so. The call has to be repeated before a pod can use
    # the volume, and has to be undone when the volume is not needed any more.
    UNCERTAIN = auto()
    PRESENT = auto()


@dataclass(slots=True)
class Mount:
    """The result of the calls that stage, or that publish, a volume at one path."""

    presence: Presence = Presence.ABSENT
    # Whether a call has succeeded, or may have succeeded before the agent restarted, and was not undone. A
    # later final error then does not prove that nothing is mounted.
    has_existed: bool = False

    @classmethod
    def from_earlier_agent(cls) -> "Mount":
        """Returns the state of a mount that is known only from the disk."""
        return cls(Presence.UNCERTAIN, has_existed=True)

    @property
    def may_exist(self) -> bool:
        """Whether the driver has to be asked to remove the mount."""
        return self.presence is not Presence.ABSENT

    @contextlib.contextmanager
    def creating(self) -> Iterator[None]:
        """Records the outcome of the NodeStageVolume or NodePublishVolume call in the `with` block."""
        before = self.presence
        self.presence = Presence.UNCERTAIN
        try:
            yield
        except DriverError as error:
            if not error.was_sent or before is Presence.PRESENT:
                self.presence = before
            elif error.is_final and not self.has_existed:
                self.presence = Presence.ABSENT
            raise
        self.presence = Presence.PRESENT
        self.has_existed = True

    @contextlib.contextmanager
    def removing(self) -> Iterator[None]:
        """Records the outcome of the removal in the `with` block. Any error leaves the mount uncertain."""
        self.presence = Presence.UNCERTAIN
        yield
        self.presence = Presence.ABSENT
        self.has_existed = False


@dataclass(slots=True, eq=False)
class Publication:
    """The use of a volume by one pod."""

    target: Target
    mount: Mount = field(default_factory=Mount)
    # None for a publication from before the agent's restart, until the pod's worker claims it.
    pod: core.Pod | None = None
    # Whether the pod's containers were started before the agent restarted.
    is_resumed: bool = False
    # Whether containers may start with the volume: it is published, has its owner, and has its full size.
    is_ready: bool = False
    # Whether the pod has ended. This is never reset: the publication is then removed.
    is_released: bool = False
    # The last error of the set-up, for the pod's status, or "".
    failure: str = ""
    # If not "", the pod can never get the volume here, and has to fail with this reason and `failure`.
    rejection_reason: str = ""
    # Wakes the pod's worker when `is_ready` or `failure` has changed, or when the publication is removed.
    on_change: Callable[[], None] = lambda: None


@dataclass(eq=False)
class NodeVolume:
    """One CSI volume on this node. It exists while it has publications, and until it is unstaged."""

    driver: str
    handle: str
    # The standard path at which the volume is or may be staged, or "" if it is not staged.
    staging_path: str = ""
    staging: Mount = field(default_factory=Mount)
    # The uid of the VolumeAttachment under which the volume was staged, or "" if it had none.
    attachment_uid: str = ""
    publications: dict[Target, Publication] = field(default_factory=dict)
    # Held during each operation, because a driver may assume that a volume has only one at a time.
    lock: asyncio.Lock = field(default_factory=asyncio.Lock)
    # The size that the volume is known to have on this node, in bytes. 0 if it is unknown.
    size: int = 0
    # The content of the volume's file in `records.py`, or b"" if it has none.
    saved_record: bytes = b""

    @property
    def name(self) -> str:
        """The volume's name in Node.status.volumesInUse."""
        return unique_name(self.driver, self.handle)

    @property
    def may_be_mounted(self) -> bool:
        """Whether the volume may be staged or published."""
        return self.staging.may_exist or any(each.mount.may_exist for each in self.publications.values())
