"""Calls the Node service of a registered CSI driver, and classifies its errors."""

import contextlib
from collections.abc import AsyncIterator
from dataclasses import dataclass
from pathlib import Path
from typing import TYPE_CHECKING, Final

from orchestra.aio.rpc.contract import CallError, Code
from orchestra.aio.rpc.services import stub
from orchestra.pb import csi_v1_pb2 as csi
from orchestra_agent.plugins.sockets import PluginConnection
from orchestra_agent.volumes.failures import VolumeFailure

if TYPE_CHECKING:
    from orchestra.pb.csi_v1_pb2_grpc import NodeAsyncStub

# The deadline of a call, as in the kubelet.
CALL_SECONDS: Final = 120.0
# The most characters of a driver's error message that are kept.
_MESSAGE_MAX: Final = 800
# After a call has ended with one of these codes, the driver may still be carrying it out.
_UNCERTAIN_CODES: Final = frozenset(
    (Code.CANCELLED, Code.DEADLINE_EXCEEDED, Code.UNAVAILABLE, Code.RESOURCE_EXHAUSTED, Code.ABORTED)
)


class DriverError(VolumeFailure):
    """A call to a driver has failed. `was_sent` is False if the driver has certainly not received it."""

    def __init__(self, code: Code, details: str, *, was_sent: bool = True) -> None:
        # This is the wording of Go's gRPC library, which the documentation of drivers quotes.
        code_name = code.name.title().replace("_", "")
        text = f"rpc error: code = {code_name} desc = {details[:_MESSAGE_MAX]}"
        super().__init__(text if was_sent else f"the driver does not answer at its socket: {details}")
        self.code = code
        self.was_sent = was_sent

    @property
    def is_final(self) -> bool:
        """Whether the driver has finished the operation without success."""
        return self.was_sent and self.code not in _UNCERTAIN_CODES


@contextlib.asynccontextmanager
async def node_service(endpoint: Path) -> AsyncIterator["NodeAsyncStub"]:
    """Yields a stub for a driver's socket. A failed call in the `with` block raises DriverError.

    Each use opens a new connection, so a restarted driver is reached at once, and an idle one costs nothing.
    """
    try:
        connection = PluginConnection(endpoint)
    except OSError as error:
        raise DriverError(Code.UNAVAILABLE, str(error), was_sent=False) from None
    async with connection:
        try:
            yield stub(connection.channel, csi.DESCRIPTOR.services_by_name["Node"])
        except CallError as error:
            raise DriverError(error.code, error.details or error.cause, was_sent=error.sent) from None


@dataclass(frozen=True, slots=True, eq=False)
class Driver:
    """One registration of a driver. A driver that registers again gets a new, unequal instance."""

    name: str
    # The socket of its Node service.
    endpoint: Path
    # Values of `specs.Capability`.
    capabilities: frozenset[int]


def not_registered(name: str) -> str:
    """Returns the message for a driver that is missing. Its first part is the kubelet's."""
    return (
        f"driver name {name} not found in the list of registered CSI drivers: "
        "check that the driver's pod runs on this node"
    )
