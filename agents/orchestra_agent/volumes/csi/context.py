"""The state and the helpers that all tasks of the CSI code share."""

import asyncio
import contextlib
from collections.abc import Callable, Iterator
from typing import Final

from orchestra.base.errors import ApiError
from orchestra.objects.volumes.csi import PLUGIN
from orchestra.pb import agent_v1_pb2 as wire
from orchestra.pb import core
from orchestra_agent.node.operations import OPERATIONS
from orchestra_agent.volumes.csi import records
from orchestra_agent.volumes.csi.dependencies import CsiDependencies
from orchestra_agent.volumes.csi.driver import Driver, not_registered
from orchestra_agent.volumes.csi.specs import Target, VolumeSpec, inline_spec, persistent_spec
from orchestra_agent.volumes.csi.state import NodeVolume
from orchestra_agent.volumes.failures import VolumeFailure, describe_error

# The first and the longest delay before a failed operation is repeated. The kubelet waits up to two minutes.
RETRY_MS: Final = (250, 30_000)
# How long an operation may take before the pod's Events say so. A driver whose storage is down may not answer
# for minutes.
SLOW_SECONDS: Final = 15.0


class CsiContext:
    """The registered drivers, the volumes in use, and the signal on which all tasks wait."""

    def __init__(self, agent: CsiDependencies) -> None:
        self.agent = agent
        self.catalog = agent.catalog
        # By name.
        self.drivers: dict[str, Driver] = {}
        self.in_use = VolumesInUse(agent.send_volumes_in_use)
        # Set and replaced by each `notify`.
        self._changed = asyncio.Event()

    def notify(self) -> None:
        """Wakes all callers of `wait_until`. Call it after changing a driver, a volume or the catalog."""
        changed, self._changed = self._changed, asyncio.Event()
        changed.set()

    async def wait_until(self, predicate: Callable[[], object], seconds: float | None = None) -> bool:
        """Waits until `predicate` holds. Returns False if `seconds` pass first."""
        with contextlib.suppress(TimeoutError):
            async with asyncio.timeout(seconds):
                while not predicate():
                    await self._changed.wait()
                return True
        return False

    async def wait_for_other_driver(self, name: str, tried: Driver | None, seconds: float) -> None:
        """Waits for `seconds` after a failed call, or until the driver registers again."""
        await self.wait_until(lambda: self.drivers.get(name, tried) is not tried, seconds)

    def driver(self, name: str) -> Driver:
        """Returns a registered driver. Raises: VolumeFailure."""
        if name not in self.drivers:
            raise VolumeFailure(not_registered(name))
        return self.drivers[name]

    def spec_of(self, volume: NodeVolume, target: Target, pod: core.Pod) -> VolumeSpec | None:
        """Returns the current settings of a publication, or None if the catalog lacks its volume."""
        if target.is_inline:
            specs = [inline_spec(pod, each) for each in pod.spec.volumes if each.name == target.name]
        elif target.name in self.catalog.volumes:
            specs = [persistent_spec(pod, self.catalog.volumes[target.name])]
        else:
            specs = []
        # A PersistentVolume may have been replaced by another one with the same name.
        wanted = target, volume.driver, volume.handle
        return next((each for each in specs if (each.target, each.driver, each.handle) == wanted), None)

    async def save(self, volume: NodeVolume) -> None:
        """Writes a volume's record if it has changed. The caller holds the volume's lock. Raises: OSError."""
        content = records.encode(volume, is_in_use=volume.name in self.in_use)
        if content != volume.saved_record:
            await asyncio.to_thread(records.write, self.agent.records_folder, volume.name, content)
            volume.saved_record = content


@contextlib.contextmanager
def operation(name: str, volume: str) -> Iterator[None]:
    """Turns an error in the `with` block into a VolumeFailure with the kubelet's wording.

    `name` is the kubelet's name for the operation, such as MountVolume.SetUp.
    """
    try:
        yield
    except (VolumeFailure, OSError, ApiError) as error:
        why = str(error) if isinstance(error, ApiError) else describe_error(error)
        raise VolumeFailure(failure_message(name, volume, why)) from error


@contextlib.contextmanager
def reporting_delay(name: str, volume: str, report: Callable[[str], None]) -> Iterator[None]:
    """Calls `report` with the text of an Event if the `with` block is slow. `name` is as in `operation`."""
    message = (
        f'{name} for volume "{volume}" has not finished after {SLOW_SECONDS:g} s: '
        "check the driver's log, and that its storage answers"
    )
    timer = asyncio.get_running_loop().call_later(SLOW_SECONDS, report, message)
    try:
        yield
    finally:
        timer.cancel()


def timed(operation_name: str, volume: NodeVolume) -> contextlib.AbstractContextManager[None]:
    """Adds the `with` block to storage_operation_duration_seconds, under the kubelet's name for it."""
    return OPERATIONS.storage(operation_name, f"{PLUGIN}:{volume.driver}")


def failure_message(operation_name: str, volume: str, why: str) -> str:
    """Returns the text of an Event about a failed operation."""
    return f'{operation_name} failed for volume "{volume}": {why}'


class VolumesInUse:
    """The list for Node.status.volumesInUse. `send` queues a new version of it for the master.

    The message `VolumesInUse` in agent_v1.proto describes the protocol. A confirmation is valid only in the
    session in which it was received.
    """

    def __init__(self, send: Callable[[wire.VolumesInUse], None]) -> None:
        self._send = send
        # By a volume's unique name: the id of the first list with it in this session, or 0 if none was sent.
        self._first_ids: dict[str, int] = {}
        # The id of the newest list.
        self._id = 0

    def __contains__(self, name: str) -> bool:
        return name in self._first_ids

    def restore(self, name: str) -> None:
        """Adds a volume that was in use before the agent restarted. Call it before the first session."""
        self._first_ids[name] = 0

    def start_session(self) -> wire.VolumesInUse:
        """Returns the list for the first message of a new session, which the master does not confirm."""
        self._first_ids = dict.fromkeys(self._first_ids, 0)
        return wire.VolumesInUse(names=sorted(self._first_ids))

    def report(self, name: str) -> int:
        """Adds a volume. Returns the id that the master has to confirm before the volume may be mounted."""
        if not self._first_ids.get(name):
            self._first_ids[name] = self._id + 1
            self._send_list()
        return self._first_ids[name]

    def remove(self, name: str) -> None:
        """Removes a volume that is neither staged nor published, which lets the control plane detach it."""
        if self._first_ids.pop(name, None) is not None:
            self._send_list()

    def _send_list(self) -> None:
        self._id += 1
        self._send(wire.VolumesInUse(id=self._id, names=sorted(self._first_ids)))
