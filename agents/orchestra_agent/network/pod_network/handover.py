"""Asks the leader whether a pod may take over its predecessor's addresses. See `addressing/ipam.py`."""

import asyncio
import time
from collections.abc import Callable
from typing import TYPE_CHECKING, Final

from orchestra.aio.rpc.contract import CallError
from orchestra.objects.pods.network import HANDOVER_SECONDS
from orchestra.pb import agent_v1_pb2 as wire

if TYPE_CHECKING:
    from orchestra.pb.agent_v1_pb2_grpc import AgentsAsyncStub

_RETRY_SECONDS: Final = 0.1
# The leader of a large cluster waits longer than HANDOVER_SECONDS.
_CALL_SECONDS: Final = 30.0


async def request_handover(
    stub: Callable[[], "AgentsAsyncStub | None"], request: wire.AddressHandover
) -> str:
    """Returns "" once the successor may have the addresses, or else why it may not.

    `stub` returns None while the agent has no session.
    """
    deadline = time.monotonic() + HANDOVER_SECONDS
    why = "it is not connected"
    while time.monotonic() < deadline:
        try:
            if (leader := stub()) is not None:
                return (await leader.HandOverAddresses(request, timeout=_CALL_SECONDS)).refusal
        except CallError as error:
            why = str(error)
        await asyncio.sleep(_RETRY_SECONDS)
    return f"no master has confirmed that the previous pod's permissions have ended: {why}"
