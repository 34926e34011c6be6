"""The calls to one device plugin. Each has a deadline, except for the stream that lists the devices."""

import asyncio
from collections.abc import AsyncIterator, Sequence
from pathlib import Path
from typing import TYPE_CHECKING, Final

from orchestra.aio.rpc.contract import CallError
from orchestra.aio.rpc.services import stub
from orchestra.pb import device_plugin_pb2 as pb
from orchestra_agent.plugins.sockets import PluginConnection

if TYPE_CHECKING:
    from orchestra.pb.device_plugin_pb2_grpc import DevicePluginAsyncStub

_CALL_SECONDS: Final = 30.0
# How long a plugin may take to listen on its socket after it has called Register, and the interval of
# attempts.
_CONNECT_SECONDS: Final = 10.0
_CONNECT_INTERVAL_SECONDS: Final = 0.05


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
