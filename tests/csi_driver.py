"""A CSI driver for tests. Its volumes are folders or loop devices, and its calls can be held or made to fail.

It has the services Identity, Controller and Node, and registers with the agent by itself. It mounts for real,
so it needs root. As a strict driver does, it refuses a call that comes in the wrong order, or while another
call for the same volume runs, and notes that in `violations`. It does the same if a volume would be attached
or mounted on two nodes against its access mode, or mounted on a node from which it has been detached.

In a test's own process, for the agent with the data directory `node`:

    async with CsiDriver("test.example", storage, kubelet=node / "kubelet", node_id="n1") as driver:
        driver.fail("NodeStageVolume", Code.INTERNAL, times=2)
        with driver.holding("NodePublishVolume"):
            await driver.wait_for("NodePublishVolume")

As a process, or in a privileged pod that mounts /var/lib/kubelet with mountPropagation Bidirectional:

    python tests/csi_driver.py NAME STORAGE [--kubelet FOLDER] [--node-id ID]

The process prints the name of each call. While the file STORAGE/faults/METHOD exists, that method fails with
the gRPC code that the file names, such as ABORTED. If the file says "hold", the method waits for its removal.
Drivers with the same STORAGE share their volumes, as the nodes of a network storage system do.
"""

import argparse
import asyncio
import contextlib
import os
import shutil
import socket
import subprocess
from collections import Counter
from collections.abc import Callable, Iterable, Iterator, Mapping
from functools import partial
from pathlib import Path
from typing import Any, Self

from google.protobuf.descriptor import MethodDescriptor
from google.protobuf.message_factory import GetMessageClass

from orchestra.aio.rpc.contract import CallError, Code, Context
from orchestra.aio.rpc.services import method_of
from orchestra.pb import csi_v1_pb2 as csi
from orchestra.pb import plugin_registration_pb2 as registration
from orchestra_agent.node.kubelet_root import STANDARD_ROOT, KubeletRoot
from orchestra_agent.plugins.sockets import new_server
from orchestra_agent.runtime.spawner.linux import mountinfo, syscalls

CAPABILITIES = ("STAGE_UNSTAGE_VOLUME", "GET_VOLUME_STATS", "EXPAND_VOLUME")
_DEVICE_BYTES = 1 << 20
_POLL_SECONDS = 0.005
_WAIT_SECONDS = 120


class CsiDriver:
    """One instance of the driver. `capabilities` are those of its Node service."""

    def __init__(
        self,
        name: str,
        storage: Path,
        *,
        kubelet: Path = STANDARD_ROOT,
        node_id: str = "node",
        capabilities: Iterable[str] = CAPABILITIES,
        topology: Mapping[str, str] | None = None,
        volumes_max: int = 0,
        report: Callable[[str], None] = lambda method: None,
    ) -> None:
        self.name = name
        self.storage = storage
        self.node_id = node_id
        self.capabilities = tuple(capabilities)
        self.topology = dict(topology or {})
        self.volumes_max = volumes_max
        self.ignores_read_only = False
        self._root = KubeletRoot(kubelet.resolve())
        self._report = report
        # The method's name and the request of each call about a volume, in the order of their arrival.
        self.calls: list[tuple[str, Any]] = []
        # The calls that a kubelet would never make.
        self.violations: list[str] = []
        # What the agent has answered to the registration, or None.
        self.registration: registration.RegistrationStatus | None = None
        # For each method, the codes of its next calls.
        self._failures: dict[str, list[Code]] = {}
        # The methods whose calls wait before they take effect, and those whose responses wait.
        self._held = Counter[str]()
        self._held_responses = Counter[str]()
        self._busy_volumes: set[str] = set()
        self._cleanup = contextlib.AsyncExitStack()

    # -- for tests -----------------------------------------------------------------------------------

    async def __aenter__(self) -> Self:
        await self.start()
        return self

    async def __aexit__(self, *_: object) -> None:
        await self.stop()

    async def start(self) -> None:
        """Serves at plugins/NAME/csi.sock, and offers itself for registration. It may follow a `stop`."""
        self.registration = None
        await self._serve(f"plugins/{self.name}/csi.sock", csi.DESCRIPTOR.services_by_name.values())
        await self._serve(
            f"plugins_registry/{self.name}-reg.sock", registration.DESCRIPTOR.services_by_name.values()
        )

    async def stop(self) -> None:
        """Removes the sockets, and ends the running calls. The mounts stay."""
        await self._cleanup.aclose()

    def fail(self, method: str, code: Code, times: int = 1_000) -> None:
        """Makes the next calls of a method fail without any effect. With `times=0`, they succeed again."""
        self._failures[method] = [code] * times

    @contextlib.contextmanager
    def holding(self, method: str, *, only_response: bool = False) -> Iterator[None]:
        """Makes the calls of a method wait until the `with` block ends.

        With `only_response`, a call takes effect at once, but its caller does not learn that.
        """
        held = self._held_responses if only_response else self._held
        held[method] += 1
        try:
            yield
        finally:
            held[method] -= 1

    def requests(self, method: str) -> list[Any]:
        """Returns the requests of a method."""
        return [request for name, request in self.calls if name == method]

    def sequence(self) -> list[str]:
        """Returns the names of the calls so far, in the form "Stage" for NodeStageVolume.

        NodeGetVolumeStats is left out, because it comes whenever somebody asks the node for statistics.
        """
        names = [name for name, _ in self.calls if name != "NodeGetVolumeStats"]
        return [name.removeprefix("Node").removesuffix("Volume") for name in names]

    async def wait_for(self, method: str, count: int = 1) -> Any:
        """Waits until a method has been called `count` times, and returns the request of that call."""
        async with asyncio.timeout(_WAIT_SECONDS):
            while len(self.requests(method)) < count:  # noqa: ASYNC110
                await asyncio.sleep(_POLL_SECONDS)
        return self.requests(method)[count - 1]

    def folder(self, volume_id: str) -> Path:
        """Returns the folder with a volume's files, which is created at its first use."""
        path = self.storage / "volumes" / volume_id
        # With `exist_ok`, mkdir would call stat, which blocks if a test has put a dead mount there.
        with contextlib.suppress(FileExistsError):
            path.mkdir(parents=True)
        return path

    def mounts(self) -> list[str]:
        """Returns the mount points that CSI drivers have in the kubelet's folder."""
        points = (each.point for each in mountinfo.read() if each.point.startswith(f"{self._root.path}/"))
        return [point for point in points if "/kubernetes.io/csi/" in point or "/kubernetes.io~csi/" in point]

    def lose_mounts(self) -> None:
        """Unmounts all CSI volumes of the node, as a reboot does."""
        for point in reversed(self.mounts()):
            self._unmount(Path(point))

    # -- serving -------------------------------------------------------------------------------------

    async def _serve(self, name: str, services: Iterable[Any]) -> None:
        server = new_server()
        for service in services:
            server.add_methods(
                service, [method_of(each, partial(self._handle, each)) for each in service.methods]
            )
        path = self._root.path / name
        path.parent.mkdir(parents=True, exist_ok=True)
        path.unlink(missing_ok=True)
        listener = socket.socket(socket.AF_UNIX, socket.SOCK_STREAM | socket.SOCK_NONBLOCK)
        # The path may be too long for a socket's address.
        folder_fd = os.open(path.parent, os.O_PATH)
        listener.bind(f"/proc/self/fd/{folder_fd}/{path.name}")
        os.close(folder_fd)
        listener.listen()
        await server.serve_on(listener)
        self._cleanup.push_async_callback(server.stop, 0)
        self._cleanup.callback(path.unlink, missing_ok=True)

    async def _handle(self, method: MethodDescriptor, request: Any, context: Context) -> Any:
        name = method.name
        volume_id = getattr(request, "volume_id", "")
        if volume_id:
            self.calls.append((name, request))
        self._report(name)
        handler: Callable[[Any], Any] = getattr(self, name)
        try:
            with self._exclusively("" if name == "NodeGetVolumeStats" else volume_id):
                await self._apply_faults(name)
                response = handler(request) or GetMessageClass(method.output_type)()
                while self._held_responses[name]:  # noqa: ASYNC110
                    await asyncio.sleep(_POLL_SECONDS)
                return response
        except CallError as error:
            await context.abort(error.code, error.details)
        except (OSError, subprocess.CalledProcessError) as error:
            await context.abort(Code.INTERNAL, str(error))

    @contextlib.contextmanager
    def _exclusively(self, volume_id: str) -> Iterator[None]:
        self._require(volume_id not in self._busy_volumes, f"two operations on {volume_id}", Code.ABORTED)
        if volume_id:
            self._busy_volumes.add(volume_id)
        try:
            yield
        finally:
            self._busy_volumes.discard(volume_id)

    async def _apply_faults(self, method: str) -> None:
        while self._held[method] or self._fault_in_file(method) == "hold":  # noqa: ASYNC110
            await asyncio.sleep(_POLL_SECONDS)
        if self._failures.get(method):
            raise CallError(self._failures[method].pop(), "the test wants this call to fail")
        if (code := self._fault_in_file(method)) in Code.__members__:
            raise CallError(Code[code], "the test wants this call to fail")

    def _fault_in_file(self, method: str) -> str:
        try:
            return (self.storage / "faults" / method).read_text().strip()
        except FileNotFoundError:
            return ""

    def _require(self, holds: bool, violation: str, code: Code = Code.FAILED_PRECONDITION) -> None:
        if not holds:
            self.violations.append(violation)
            raise CallError(code, violation)

    # -- the services Registration and Identity ------------------------------------------------------

    def GetInfo(self, request: Any) -> Any:
        endpoint = f"{STANDARD_ROOT}/plugins/{self.name}/csi.sock"
        return registration.PluginInfo(
            type="CSIPlugin", name=self.name, endpoint=endpoint, supported_versions=["1.0.0"]
        )

    def NotifyRegistrationStatus(self, request: Any) -> None:
        self.registration = request

    def GetPluginInfo(self, request: Any) -> Any:
        return csi.GetPluginInfoResponse(name=self.name, vendor_version="1")

    def GetPluginCapabilities(self, request: Any) -> Any:
        capabilities = [{"service": {"type": "CONTROLLER_SERVICE"}}, {"volume_expansion": {"type": "ONLINE"}}]
        return csi.GetPluginCapabilitiesResponse(capabilities=capabilities)

    def Probe(self, request: Any) -> None:
        """The driver is always ready."""

    # -- the service Controller ----------------------------------------------------------------------

    def ControllerGetCapabilities(self, request: Any) -> Any:
        names = ("CREATE_DELETE_VOLUME", "PUBLISH_UNPUBLISH_VOLUME", "EXPAND_VOLUME")
        return csi.ControllerGetCapabilitiesResponse(capabilities=[{"rpc": {"type": name}} for name in names])

    def CreateVolume(self, request: Any) -> Any:
        self.folder(request.name)
        size = request.capacity_range.required_bytes
        return csi.CreateVolumeResponse(volume=csi.Volume(volume_id=request.name, capacity_bytes=size))

    def DeleteVolume(self, request: Any) -> None:
        shutil.rmtree(self.folder(request.volume_id))

    def ControllerPublishVolume(self, request: Any) -> Any:
        attached = self.storage / "attached" / request.volume_id
        attached.mkdir(parents=True, exist_ok=True)
        others = set(os.listdir(attached)) - {request.node_id}
        self._require(_is_shared(request) or not others, f"{request.volume_id} is attached to {others}")
        (attached / request.node_id).touch()
        return csi.ControllerPublishVolumeResponse(publish_context={"attached-to": request.node_id})

    def ControllerUnpublishVolume(self, request: Any) -> None:
        (self.storage / "attached" / request.volume_id / request.node_id).unlink(missing_ok=True)

    def ControllerExpandVolume(self, request: Any) -> Any:
        size = request.capacity_range.required_bytes
        return csi.ControllerExpandVolumeResponse(capacity_bytes=size, node_expansion_required=True)

    # -- the service Node ----------------------------------------------------------------------------

    def NodeGetInfo(self, request: Any) -> Any:
        topology = csi.Topology(segments=self.topology)
        return csi.NodeGetInfoResponse(
            node_id=self.node_id, max_volumes_per_node=self.volumes_max, accessible_topology=topology
        )

    def NodeGetCapabilities(self, request: Any) -> Any:
        return csi.NodeGetCapabilitiesResponse(
            capabilities=[{"rpc": {"type": name}} for name in self.capabilities]
        )

    def NodeStageVolume(self, request: Any) -> None:
        path = self._root.on_node(request.staging_target_path)
        self._require(str(path) in self.mounts() or path.is_dir(), f"the staging folder {path} is missing")
        self._require_access(request)
        self._bind(self.folder(request.volume_id), path)

    def NodeUnstageVolume(self, request: Any) -> None:
        path = self._root.on_node(request.staging_target_path)
        users = self._mounts_on_all_nodes(request.volume_id).intersection(self.mounts())
        self._require(users <= {str(path)}, f"{request.volume_id} is unstaged while it is published")
        self._unmount(path)
        for device in self._loop_devices(request.volume_id):
            subprocess.run(["losetup", "--detach", device], check=True)

    def NodePublishVolume(self, request: Any) -> None:
        target = self._root.on_node(request.target_path)
        source = self.folder(request.volume_id)
        self._require_access(request)
        if request.staging_target_path and "STAGE_UNSTAGE_VOLUME" in self.capabilities:
            source = self._root.on_node(request.staging_target_path)
            self._require(
                str(source) in self.mounts(), f"{request.volume_id} is published before it is staged"
            )
        self._require(target.parent.is_dir(), f"the parent of {target} is missing")
        if request.volume_capability.HasField("block"):
            source = Path(self._loop_device(request.volume_id))
            if not target.exists():
                target.touch()
        else:
            target.mkdir(exist_ok=True)
        if self._bind(source, target) and request.readonly and not self.ignores_read_only:
            syscalls.mount("", str(target), flags=syscalls.MS_BIND | syscalls.MS_REMOUNT | syscalls.MS_RDONLY)

    def NodeUnpublishVolume(self, request: Any) -> None:
        target = self._root.on_node(request.target_path)
        self._unmount(target)
        if target.is_dir():
            target.rmdir()
        else:
            target.unlink(missing_ok=True)

    def NodeGetVolumeStats(self, request: Any) -> Any:
        files = list(self.folder(request.volume_id).iterdir())
        used = sum(each.stat().st_size for each in files)
        space = csi.VolumeUsage(unit="BYTES", total=_DEVICE_BYTES, used=used, available=_DEVICE_BYTES - used)
        inodes = csi.VolumeUsage(unit="INODES", total=100, used=len(files), available=100 - len(files))
        return csi.NodeGetVolumeStatsResponse(usage=[space, inodes])

    def NodeExpandVolume(self, request: Any) -> Any:
        path = str(self._root.on_node(request.volume_path))
        self._require(path in self.mounts(), f"{request.volume_id} is expanded before it is published")
        return csi.NodeExpandVolumeResponse(capacity_bytes=request.capacity_range.required_bytes)

    def _require_access(self, request: csi.NodeStageVolumeRequest | csi.NodePublishVolumeRequest) -> None:
        volume = request.volume_id
        # Only ControllerPublishVolume sets this key. A test may also write a VolumeAttachment's status itself.
        if "attached-to" in request.publish_context:
            is_attached = (self.storage / "attached" / volume / self.node_id).exists()
            self._require(is_attached, f"{volume} is mounted on {self.node_id} without being attached")
            others = self._mounts_on_all_nodes(volume).difference(self.mounts())
            self._require(_is_shared(request) or not others, f"{volume} is also mounted at {others}")

    def _mounts_on_all_nodes(self, volume_id: str) -> set[str]:
        """Returns a volume's mount points. The nodes of a test's cluster share one mount namespace."""
        source = f"/{self.storage.name}/volumes/{volume_id}"
        return {each.point for each in mountinfo.read() if each.root.endswith(source)}

    def _bind(self, source: Path, target: Path) -> bool:
        """Returns False if the target is mounted already."""
        if str(target) in self.mounts():
            return False
        syscalls.mount(str(source), str(target), flags=syscalls.MS_BIND)
        return True

    def _unmount(self, path: Path) -> None:
        if str(path) in self.mounts():
            syscalls.unmount(str(path))

    def _loop_devices(self, volume_id: str) -> list[str]:
        disk = self.folder(volume_id) / "disk.img"
        if not disk.exists():
            return []
        command = ["losetup", "--noheadings", "--output=NAME", "--associated", str(disk)]
        return subprocess.run(command, check=True, capture_output=True, text=True).stdout.split()

    def _loop_device(self, volume_id: str) -> str:
        if not self._loop_devices(volume_id):
            disk = self.folder(volume_id) / "disk.img"
            disk.touch()
            os.truncate(disk, _DEVICE_BYTES)
            subprocess.run(["losetup", "--find", str(disk)], check=True)
        return self._loop_devices(volume_id)[0]


def _is_shared(
    request: csi.ControllerPublishVolumeRequest | csi.NodeStageVolumeRequest | csi.NodePublishVolumeRequest,
) -> bool:
    """Whether the request's access mode allows several nodes."""
    mode = csi.VolumeCapability.AccessMode.Mode.Name(request.volume_capability.access_mode.mode)
    return mode.startswith("MULTI_NODE")


async def _run(arguments: argparse.Namespace) -> None:
    options = {
        "kubelet": arguments.kubelet,
        "node_id": arguments.node_id,
        "report": partial(print, flush=True),
    }
    async with CsiDriver(arguments.name, arguments.storage, **options):
        await asyncio.Event().wait()


if __name__ == "__main__":
    parser = argparse.ArgumentParser(description="A CSI driver for tests.")
    parser.add_argument("name")
    parser.add_argument("storage", type=Path)
    parser.add_argument("--kubelet", type=Path, default=STANDARD_ROOT)
    parser.add_argument("--node-id", default="node")
    asyncio.run(_run(parser.parse_args()))
