"""Serves a stream that keeps the pods of a scale-to-zero Service running while the stream is open.

A client or a master that connects directly to a pod bypasses the Service, so it declares the use by opening a
stream with a `UseRequest`.
"""

import asyncio
from collections.abc import AsyncGenerator

from orchestra.aio.waiting import first_of
from orchestra.base.errors import Unavailable
from orchestra.control.controllers.network.endpoint_slices import BY_SERVICE, service_of
from orchestra.control.controllers.network.service_use import ServiceUse
from orchestra.informers import Informer, latest
from orchestra.objects.workloads.scale_to_zero import are_connections_held
from orchestra.pb import discovery
from orchestra.pb import streams_v1_pb2 as streams


async def use_service(
    use: ServiceUse, slices: Informer[discovery.EndpointSlice], service: str
) -> AsyncGenerator[bytes, None]:
    """Scales a Service's pods up from zero, and keeps them running until the caller closes the generator.

    `service` is namespace/name. Yields one encoded `StreamOutput(opened=True)` once a pod is ready. If the
    Service does not use scale-to-zero, it yields that at once.

    Raises: Unavailable once this master is no longer the leader.
    """
    changed = asyncio.Event()

    def slice_changed(old: discovery.EndpointSlice | None, new: discovery.EndpointSlice | None) -> None:
        if service in service_of(latest(old, new)):
            changed.set()

    with use.using(service):
        unsubscribe = slices.subscribe(slice_changed, replays=False)
        try:
            while are_connections_held(slices.by_index(BY_SERVICE, service)) and not use.closed.is_set():
                await first_of(changed.wait(), use.closed.wait())
                changed.clear()
        finally:
            unsubscribe()
        if not use.closed.is_set():
            yield streams.StreamOutput(opened=True).SerializeToString()
            await use.closed.wait()
    raise Unavailable("this master no longer leads: retry", not_done=True)
