"""Wakes a Service that was scaled to zero, and keeps it awake while a master sends it a request.

For the `proxy` subresource and for webhooks, a master connects directly to a pod. Since that bypasses the
Service, it must tell the leader that the Service is in use. It does so in a streaming call with a
`UseRequest`: the leader keeps the workload running while that call is open, and sends a message on it once an
endpoint is ready.
"""

import asyncio
import contextvars
from collections.abc import AsyncIterator, Awaitable, Callable
from contextlib import aclosing, asynccontextmanager, suppress
from typing import Final

from orchestra.aio.waiting import first_of, spawn_restarting
from orchestra.api.requests.pod_streams import PodStreams
from orchestra.base.errors import ApiError, Unavailable
from orchestra.base.log import get_logger
from orchestra.pb import streams_v1_pb2 as streams
from orchestra.security.access.calls import CALLER, MasterCaller
from orchestra.store.kv.contract import StoreUnavailable

log = get_logger("api.sleep")

_RETRY_SECONDS: Final = 0.05


@asynccontextmanager
async def keep_service_awake(
    pod_streams: PodStreams,
    namespace: str,
    service: str,
    leader_changed: Callable[[], Awaitable[None]] | None = None,
) -> AsyncIterator[None]:
    """Waits until the Service has a ready endpoint, and prevents scaling to zero while the block runs.

    The caller must set a timeout. If the leader rejects the request, that is only logged, and the block runs
    even without a ready endpoint. `leader_changed()` must wait until another master becomes the leader.
    """
    request = streams.StreamRequest(namespace=namespace, use=streams.UseRequest(service=service))
    ready = asyncio.Event()

    async def hold_use_stream() -> None:
        async with aclosing(pod_streams.open(request, _no_inputs())) as outputs:
            async for _ in outputs:
                ready.set()

    async def hold_at_each_leader() -> None:
        # The master makes these calls as itself, and not as the user whose request it serves.
        CALLER.set(MasterCaller())
        try:
            while True:
                with suppress(Unavailable):
                    # A change of leader ends the call, and the loop repeats it at the new leader.
                    if leader_changed is None:
                        await first_of(hold_use_stream())
                    else:
                        await first_of(hold_use_stream(), leader_changed())
                await asyncio.sleep(_RETRY_SECONDS)
        except (ApiError, StoreUnavailable) as error:
            log.info("cannot keep a Service awake", service=f"{namespace}/{service}", why=error)
        finally:
            ready.set()

    task = spawn_restarting(hold_at_each_leader, "service-use", context=contextvars.Context())
    try:
        await ready.wait()
        yield
    finally:
        task.cancel()
        await asyncio.wait((task,))


async def _no_inputs() -> AsyncIterator[bytes]:
    """Yields the client's side of the call: a single message, which says that no input follows."""
    yield streams.StreamInput(end=True).SerializeToString()
