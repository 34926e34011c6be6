"""Registers device plugins, follows the health of their devices, and allocates the devices to containers.

Allocations are saved, so a container keeps its devices over restarts of itself, the plugin, the agent and the
machine.

A kubelet rejects a pod whose plugin is not running at that moment, as is usual after a reboot. Here such a
pod waits for the plugin.

Source: Kubernetes, pkg/kubelet/cm/devicemanager.
"""

import asyncio
import socket
from collections.abc import AsyncIterator, Iterator, Sequence
from functools import partial
from pathlib import Path
from typing import TYPE_CHECKING, Final

from orchestra.aio.rpc.contract import CallError, Code, Context
from orchestra.aio.rpc.services import stub
from orchestra.aio.supervisor import Branch
from orchestra.base.log import get_logger
from orchestra.objects.names import qualified_name
from orchestra.objects.pods.resources import is_extended
from orchestra.pb import core
from orchestra.pb import device_checkpoints_pb2 as saved
from orchestra.pb import device_plugin_pb2 as pb
from orchestra_agent.plugins import sockets
from orchestra_agent.plugins.checkpoints import Checkpoint
from orchestra_agent.plugins.contract import DeviceFailure, DevicesRefused, Plugin, PluginRefused
from orchestra_agent.plugins.device_host import DeviceHost
from orchestra_agent.plugins.devices import allocation
from orchestra_agent.plugins.sockets import PluginConnection

if TYPE_CHECKING:
    from orchestra.pb.device_plugin_pb2_grpc import DevicePluginAsyncStub

log = get_logger("agent.devices")

_VERSION: Final = "v1beta1"
# How long the Node keeps the capacity of a stopped plugin, and how long new pods wait for the plugin.
_STOPPED_GRACE_SECONDS: Final = 300.0
_RESOURCES_MAX: Final = 256
_ERROR_CHARS_MAX: Final = 500
_CALL_SECONDS: Final = 30.0
# How long a plugin may take to listen on its socket after it has called Register, and the interval of
# attempts.
_CONNECT_SECONDS: Final = 10.0
_CONNECT_INTERVAL_SECONDS: Final = 0.05


class _Resource:
    """The extended resource of one plugin."""

    def __init__(self) -> None:
        # None while the plugin is not running.
        self.endpoint: Endpoint | None = None
        # The healthy devices by id, in the plugin's order. None until the running plugin has listed them.
        self.healthy: dict[str, pb.Device] | None = None
        # Whether the plugin has been stopped for longer than the grace period.
        self.is_expired = False
        # Counts the plugin's registrations, so that a grace period can tell whether it still applies.
        self.registrations = 0
        # Held while a pod's devices are chosen and allocated, so that no two pods get the same.
        self.allocating = asyncio.Lock()

    def health_of(self, device: str) -> str:
        """Returns a device's health. As in the kubelet, a stopped plugin's devices are unhealthy."""
        if self.healthy is not None:
            return "Healthy" if device in self.healthy else "Unhealthy"
        has_stopped = self.is_expired or (self.registrations > 0 and self.endpoint is None)
        return "Unhealthy" if has_stopped else "Unknown"


class Endpoint:
    """A connection to a plugin. The constructor raises OSError, and the calls raise CallError."""

    def __init__(self, path: Path) -> None:
        self.path = path
        # Which optional methods the plugin wants to be called. `connect` sets this.
        self.options = pb.DevicePluginOptions()
        self._connection = PluginConnection(path)
        self._calls: DevicePluginAsyncStub = stub(
            self._connection.channel, pb.DESCRIPTOR.services_by_name["DevicePlugin"]
        )

    async def connect(self) -> None:
        """Waits until the plugin listens, and reads its options."""
        loop = asyncio.get_running_loop()
        deadline = loop.time() + _CONNECT_SECONDS
        while True:
            try:
                self.options = await self._calls.GetDevicePluginOptions(pb.Empty(), timeout=_CONNECT_SECONDS)
            except CallError as error:
                if error.sent or loop.time() >= deadline:
                    raise
                await asyncio.sleep(_CONNECT_INTERVAL_SECONDS)
            else:
                return

    async def close(self) -> None:
        """Ends all calls. Safe to call twice."""
        await self._connection.close()

    def device_lists(self) -> AsyncIterator[pb.ListAndWatchResponse]:
        """Yields the list of all devices, at once and after each change, until the plugin stops."""
        return aiter(self._calls.ListAndWatch(pb.Empty()))

    async def preferred(self, count: int, required: Sequence[str], free: Sequence[str]) -> Sequence[str]:
        """Returns the devices that the plugin would choose. It may return none, or any ids at all."""
        if not self.options.get_preferred_allocation_available:
            return ()
        request = pb.PreferredAllocationRequest()
        request.container_requests.add(
            available_deviceIDs=[*required, *free], must_include_deviceIDs=required, allocation_size=count
        )
        response = await self._calls.GetPreferredAllocation(request, timeout=_CALL_SECONDS)
        return response.container_responses[0].deviceIDs if response.container_responses else ()

    async def allocate(self, device_ids: Sequence[str]) -> pb.ContainerAllocateResponse | None:
        """Returns what a container needs for these devices, or None if the plugin's answer is empty."""
        request = pb.AllocateRequest(container_requests=[pb.ContainerAllocateRequest(devices_ids=device_ids)])
        response = await self._calls.Allocate(request, timeout=_CALL_SECONDS)
        return response.container_responses[0] if response.container_responses else None

    async def pre_start(self, device_ids: Sequence[str]) -> None:
        """Lets the plugin reset these devices, before their container starts."""
        request = pb.PreStartContainerRequest(devices_ids=device_ids)
        await self._calls.PreStartContainer(request, timeout=_CALL_SECONDS)


class DeviceManager(Branch):
    """The node's device plugins. The constructor reads the checkpoint at `path`, and blocks.

    Plugins register through `Register`, or as with CSI drivers through `register` of the `PluginHandler`.
    """

    def __init__(self, host: DeviceHost, path: Path) -> None:
        super().__init__("device-plugins")
        self._host = host
        self._checkpoint = Checkpoint(path, saved.DeviceCheckpoint())
        self._state = self._checkpoint.state
        # By name. It has the same keys as `_state.capacity`.
        self._resources: dict[str, _Resource] = {}

    def restore(self) -> None:
        """Begins to wait for the plugins that an earlier agent knew. Forgets resources without devices."""
        in_use = {each.resource for each in self._state.allocations}
        for name, count in tuple(self._state.capacity.items()):
            if count or name in in_use:
                self._resources[name] = _Resource()
                self.start_numbered(name, partial(self._expire, name, registrations=0))
            else:
                del self._state.capacity[name]
        self._report()

    # -- plugins ---------------------------------------------------------------------------------

    async def serve(self, listener: socket.socket) -> None:
        """Serves Register until it is cancelled."""
        await sockets.serve(listener, pb.DESCRIPTOR.services_by_name["Registration"], self)

    async def Register(self, request: pb.RegisterRequest, context: Context) -> pb.Empty:
        """Handles a plugin's call on kubelet.sock."""
        try:
            if not request.endpoint or ".." in request.endpoint.split("/") or "\0" in request.endpoint:
                raise PluginRefused(
                    f"the endpoint {request.endpoint[:200]!r} is not a file in device-plugins"
                )
            path = self._host.root.path / "device-plugins" / request.endpoint.lstrip("/")
            await self._add(request.resource_name, path, (request.version,))
        except PluginRefused as error:
            log.warning("refused a device plugin", why=error)
            await context.abort(Code.INVALID_ARGUMENT, str(error))
        return pb.Empty()

    async def register(self, plugin: Plugin) -> None:
        """Starts to use a plugin that has a socket in plugins_registry. Raises: PluginRefused."""
        await self._add(plugin.name, plugin.endpoint, plugin.versions)

    async def unregister(self, plugin: Plugin) -> None:
        """Stops using a plugin whose socket in plugins_registry is gone, unless another has replaced it."""
        endpoint = self._resources[plugin.name].endpoint
        if endpoint is not None and endpoint.path == plugin.endpoint:
            await endpoint.close()

    async def _add(self, name: str, path: Path, versions: Sequence[str]) -> None:
        if _VERSION not in versions:
            raise PluginRefused(
                f'requested API version "{",".join(versions):.64}" is not supported: use {_VERSION}'
            )
        if not is_extended(name) or name.startswith("requests.") or qualified_name(name):
            raise PluginRefused(
                f'the ResourceName "{name:.320}" is invalid: it needs the form example.com/device'
            )
        if name not in self._resources and len(self._resources) >= _RESOURCES_MAX:
            raise PluginRefused(f"a node can have at most {_RESOURCES_MAX} resources of device plugins")
        try:
            endpoint = Endpoint(path)
        except OSError as error:
            raise PluginRefused(f"cannot reach {path.name}: {error.strerror}") from None
        try:
            await endpoint.connect()
        except BaseException as error:
            await endpoint.close()
            if isinstance(error, CallError):
                raise PluginRefused(
                    f"failed to get device plugin options of {path.name}: {error.cause}"
                ) from None
            raise
        resource = self._resources.setdefault(name, _Resource())
        self._state.capacity.setdefault(name, 0)
        replaced = resource.endpoint
        resource.endpoint = endpoint
        resource.healthy = None
        resource.is_expired = False
        resource.registrations += 1
        log.info("registered a device plugin", resource=name)
        self.start_numbered(name, partial(self._follow, name, endpoint))
        self._report()
        if replaced is not None:
            await replaced.close()

    async def _follow(self, name: str, endpoint: Endpoint) -> None:
        """Follows a plugin's devices until it stops or is replaced."""
        resource = self._resources[name]
        why = "it has ended ListAndWatch"
        try:
            async for listed in endpoint.device_lists():
                if resource.endpoint is not endpoint:
                    break
                devices = {each.ID: each for each in listed.devices}
                resource.healthy = {key: each for key, each in devices.items() if each.health == "Healthy"}
                self._state.capacity[name] = len(devices)
                # The next agent must know the resource before any pod is scheduled for it.
                await self._checkpoint.try_to_save()
                self._report()
        except CallError as error:
            why = error.cause
        finally:
            await endpoint.close()
        if resource.endpoint is endpoint:
            log.warning("a device plugin has stopped", resource=name, why=why)
            resource.endpoint = None
            resource.healthy = None
            self._report()
            await self._expire(name, resource.registrations)

    async def _expire(self, name: str, registrations: int) -> None:
        """Sets the capacity of a stopped plugin to 0, unless it registers again within the grace period."""
        await asyncio.sleep(_STOPPED_GRACE_SECONDS)
        if self._resources[name].registrations == registrations:
            self._resources[name].is_expired = True
            self._state.capacity[name] = 0
            await self._checkpoint.try_to_save()
            self._report()

    def _report(self) -> None:
        allocatable = {name: len(resource.healthy or ()) for name, resource in self._resources.items()}
        self._host.report_capacity(dict(self._state.capacity), allocatable)
        self._host.changed()
        self._host.health_changed()

    def healthy_devices(self) -> dict[str, dict[str, pb.Device]]:
        """Returns the healthy devices, by resource and by id."""
        return {name: resource.healthy or {} for name, resource in self._resources.items()}

    # -- pods ------------------------------------------------------------------------------------

    def pod_uids(self) -> set[str]:
        """Returns the pods that have devices."""
        return {each.pod_uid for each in self._state.allocations}

    def allocations_of(self, pod_uid: str, container: str) -> list[saved.Allocation]:
        """Returns a container's devices."""
        return [
            each for each in self._state.allocations if (each.pod_uid, each.container) == (pod_uid, container)
        ]

    def health_of(self, pod_uid: str, container: str) -> Iterator[core.ResourceStatus]:
        """Yields the health of a container's devices, for each resource."""
        for each in self.allocations_of(pod_uid, container):
            resource = self._resources[each.resource]
            devices = (
                core.ResourceHealth(resourceID=key, health=resource.health_of(key))
                for key in sorted(each.device_ids)
            )
            yield core.ResourceStatus(name=each.resource, resources=devices)

    async def allocate(self, pod: core.Pod) -> None:
        """Gives each container of a pod that is not running its devices. It may be repeated.

        Raises: DevicesRefused if the pod has to be rejected, or DeviceFailure if it should wait.
        """
        for name in sorted(self._resources):
            requests = allocation.requests_of(pod, name)
            if requests:
                async with self._resources[name].allocating:
                    await self._allocate_resource(pod.metadata.uid, name, requests)

    async def before_start(self, pod_uid: str, container: str) -> list[pb.ContainerAllocateResponse]:
        """Calls PreStartContainer where needed, and returns the plugins' answers. Raises: DeviceFailure."""
        allocations = self.allocations_of(pod_uid, container)
        for each in allocations:
            endpoint = self._resources[each.resource].endpoint
            if endpoint is None and each.needs_pre_start:
                raise DeviceFailure(f"the device plugin for {each.resource} is not running")
            if endpoint is not None and endpoint.options.pre_start_required:
                try:
                    await endpoint.pre_start(each.device_ids)
                except CallError as error:
                    why = error.cause[:_ERROR_CHARS_MAX]
                    raise DeviceFailure(
                        f"device plugin PreStartContainer rpc failed with err: {why}"
                    ) from None
        return [each.response for each in allocations]

    async def release(self, pod_uid: str) -> None:
        """Frees the devices of a pod whose containers have ended."""
        self._forget(pod_uid)
        await self._checkpoint.try_to_save()
        self._host.changed()

    def _forget(self, pod_uid: str, resource: str = "") -> None:
        allocations = self._state.allocations
        for index in reversed(range(len(allocations))):
            if allocations[index].pod_uid == pod_uid and resource in ("", allocations[index].resource):
                del allocations[index]

    async def _allocate_resource(self, pod_uid: str, name: str, requests: list[allocation.Request]) -> None:
        resource = self._resources[name]
        holders = {
            device: each.pod_uid
            for each in self._state.allocations
            if each.resource == name
            for device in each.device_ids
        }
        # The devices that an earlier call has given to this pod.
        own = {device for device, uid in holders.items() if uid == pod_uid}
        # A pod that has had devices, as before a reboot, is not rejected. It waits until it can run again.
        failure = DeviceFailure if own else DevicesRefused
        if resource.is_expired:
            raise failure(f"cannot allocate unregistered device {name}")
        endpoint = resource.endpoint
        healthy = resource.healthy
        if endpoint is None or healthy is None:
            raise DeviceFailure(f"the device plugin for {name} has not listed its devices: is it running?")
        if own and own <= healthy.keys():
            await self._checkpoint.save()
            return
        free = [device for device in healthy if holders.get(device, pod_uid) == pod_uid]
        needed = allocation.devices_needed(requests)
        if len(free) < needed:
            soon_free = [each for each in healthy if each in holders and self._host.is_ending(holders[each])]
            if len(free) + len(soon_free) >= needed:
                raise DeviceFailure(f"the devices of {name} are still in use by pods that are stopping")
            raise failure(allocation.why_too_few(name, needed, healthy, free))
        try:
            allocations = await _call_plugin(endpoint, requests, free)
        except CallError as error:
            # A plugin that restarts is no reason to reject a pod.
            failure = DeviceFailure if error.code in (Code.UNAVAILABLE, Code.CANCELLED) else failure
            raise failure(f"the device plugin for {name}: {error.cause[:_ERROR_CHARS_MAX]}") from None
        except DeviceFailure as error:
            raise failure(f"the device plugin for {name}: {error}") from None
        self._forget(pod_uid, name)
        for each in allocations:
            each.pod_uid = pod_uid
            each.resource = name
        self._state.allocations.extend(allocations)
        await self._checkpoint.save()


async def _call_plugin(
    endpoint: Endpoint, requests: Sequence[allocation.Request], free: Sequence[str]
) -> list[saved.Allocation]:
    """Allocates each container's devices. `free` must have enough. Raises: CallError, DeviceFailure."""
    allocations = []
    # The devices of the init containers so far that no later container has taken permanently.
    reusable: list[str] = []
    for request in requests:
        preferred = (
            await endpoint.preferred(request.count, reusable, free) if len(reusable) < request.count else ()
        )
        chosen = allocation.pick(request.count, reusable, free, preferred)
        response = await endpoint.allocate(chosen)
        if response is None:
            raise DeviceFailure("its answer to Allocate has no container")
        if problem := allocation.why_invalid(response):
            raise DeviceFailure(f"in its answer to Allocate, {problem}")
        allocations.append(
            saved.Allocation(
                container=request.container,
                device_ids=chosen,
                response=response,
                needs_pre_start=endpoint.options.pre_start_required,
            )
        )
        taken = set(chosen)
        free = [device for device in free if device not in taken]
        reusable = [device for device in reusable if device not in taken]
        if request.is_temporary:
            reusable += chosen
    return allocations
