"""The client's calls to Insight, the diagnostic gRPC service behind the dashboard and `orchestra why`.

The methods of `Client` import this module when they are first called, which keeps `Client` fast to import.
"""

from typing import TYPE_CHECKING, cast

from orchestra.aio.rpc.contract import CallError
from orchestra.aio.rpc.limits import UNARY_SECONDS_DEFAULT
from orchestra.aio.rpc.services import stub
from orchestra.base.errors import Unavailable
from orchestra.client.connection import Connection, Endpoint
from orchestra.pb import insight_v1_pb2 as pb

if TYPE_CHECKING:
    from orchestra.pb.insight_v1_pb2_grpc import InsightAsyncStub

# The timeout of `overview`. It is long because the server's first answer requires reading all pods.
_OVERVIEW_SECONDS = 6 * UNARY_SECONDS_DEFAULT


def _insight(endpoint: Endpoint) -> "InsightAsyncStub":
    service = pb.DESCRIPTOR.services_by_name["Insight"]
    return cast("InsightAsyncStub", stub(endpoint.channel, service, endpoint.metadata))


async def explain(connection: Connection, ref: pb.Ref, timeout: float | None) -> pb.Explanation:
    """Implements Client.explain, which returns the causes of an object's state."""
    return await connection.unary(lambda endpoint: _insight(endpoint).Why, ref, write=False, timeout=timeout)


async def explain_url(connection: Connection, url: str, timeout: float | None) -> pb.Explanation:
    """Implements Client.explain_url, which returns why requests to a URL do or do not reach pods."""
    request = pb.UrlRequest(url=url)
    return await connection.unary(
        lambda endpoint: _insight(endpoint).WhyUrl, request, write=False, timeout=timeout
    )


async def route_traffic(connection: Connection, ref: pb.Ref, timeout: float | None) -> pb.TrafficResponse:
    """Implements Client.route_traffic, which returns the rates of routes' requests."""
    return await connection.unary(
        lambda endpoint: _insight(endpoint).ListTraffic, ref, write=False, timeout=timeout
    )


async def access_log(
    connection: Connection, request: pb.AccessLogRequest, timeout: float | None
) -> pb.AccessLogResponse:
    """Implements Client.access_log, which returns a route's latest log lines."""
    return await connection.unary(
        lambda endpoint: _insight(endpoint).AccessLog, request, write=False, timeout=timeout
    )


async def destinations(connection: Connection, timeout: float | None) -> pb.DestinationsResponse:
    """Implements Client.notification_destinations."""
    request = pb.DestinationsRequest()
    return await connection.unary(
        lambda endpoint: _insight(endpoint).ListDestinations, request, write=False, timeout=timeout
    )


async def exposure(connection: Connection, timeout: float | None) -> pb.ExposureResponse:
    """Implements Client.exposure."""
    request = pb.ExposureRequest()
    return await connection.unary(
        lambda endpoint: _insight(endpoint).Exposure, request, write=False, timeout=timeout
    )


async def overview(
    connection: Connection, request: pb.OverviewRequest, timeout: float | None
) -> pb.OverviewUpdate:
    """Implements Client.overview and Client.summary, which return the data of the dashboard's front page.

    The streaming method Overview sends only one message here, because the request does not set `watch`.
    """
    attempts = connection.attempts(timeout or _OVERVIEW_SECONDS)
    while True:
        endpoint = await connection.endpoint(attempts)
        call = _insight(endpoint).Overview(request, timeout=attempts.seconds_left())
        endpoint.call_began()
        try:
            updates = [update async for update in call]
        except CallError as failure:
            error = connection.api_error(failure)
            if not isinstance(error, Unavailable):
                raise error from None
            connection.fail_over(endpoint)
            # A server that the request has reached may be waiting for a leader election, so a client of
            # several servers then retries for longer.
            if not await attempts.wait_for_retry(answered=failure.sent):
                raise error from None
        else:
            return updates[0]
        finally:
            call.cancel()
            endpoint.call_ended()
