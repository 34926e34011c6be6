"""Collects the metrics of a master or an agent, and serves them to Prometheus.

The code that a metric describes keeps plain numbers, and adds them to the `Metrics` of each scrape. So there
is no global registry, and prometheus-client, which encodes them, is not imported before the first scrape.
"""

import asyncio
import contextlib
from collections.abc import AsyncIterator, Awaitable, Callable, Sequence
from itertools import accumulate
from typing import TYPE_CHECKING, Final

from orchestra.aio.loading import import_in_thread
from orchestra.aio.prometheus.families import Family, Kind, Series
from orchestra.aio.rpc.channel import check_address
from orchestra.aio.time_slicing import yield_if_due
from orchestra.base.errors import OrchestraError
from orchestra.base.log import get_logger
from orchestra.base.versions import KUBERNETES_VERSION, REPORTED_VERSION

if TYPE_CHECKING:
    from orchestra.aio.http1 import RequestHead, ServerConnection

log = get_logger("metrics")

CONTENT_TYPE: Final = "text/plain; version=0.0.4; charset=utf-8"
_REQUEST_BYTES_MAX = 16 << 10
_REQUEST_TIMEOUT_SECONDS = 5.0
_RESPONSE_TIMEOUT_SECONDS = 10.0
_SCRAPES_MAX = 8


class Metrics:
    """The series of one scrape. With `timestamp`, each sample has that Unix time."""

    def __init__(self, timestamp: float | None = None) -> None:
        self._timestamp = timestamp
        self._has_process_metrics = False
        self.families: dict[str, Family] = {}
        # Families that replace those of the same name for a scraper that was set up for Kubernetes. They are
        # not encoded.
        self.for_kubernetes: Metrics | None = None

    def gauge(self, name: str, help_: str, value: float, /, **labels: str) -> None:
        self.add("gauge", name, help_, Series(labels, value))

    def counter(self, name: str, help_: str, value: float, /, **labels: str) -> None:
        self.add("counter", name, help_, Series(labels, value))

    def histogram(
        self,
        name: str,
        help_: str,
        bounds: Sequence[float],
        counts: Sequence[int],
        total: float,
        /,
        **labels: str,
    ) -> None:
        """Adds a histogram with the upper bucket `bounds`. `total` is the sum of the observed values.

        `counts` is not cumulative. It has one count for each bucket, and a last one for values above all
        bounds.
        """
        buckets = list(zip((*map(str, bounds), "+Inf"), accumulate(counts), strict=True))
        self.add("histogram", name, help_, Series(labels, total, buckets))

    def add(self, kind: Kind, name: str, help_: str, series: Series) -> None:
        """A family has the kind and the help text of its first series."""
        if name not in self.families:
            self.families[name] = Family(kind, help_, [])
        self.families[name].series.append(series)

    def add_process_metrics(self) -> None:
        """Adds the standard `process_*` metrics."""
        self._has_process_metrics = True

    def text(self) -> str:
        """Returns the text format. It blocks, unlike `encode`."""
        from orchestra.aio.prometheus.encoding import encode_in_pieces

        return b"".join(encode_in_pieces(self.families, self._timestamp, self._has_process_metrics)).decode()

    async def encode(self) -> bytes:
        """Returns the text format, and yields to the event loop meanwhile."""
        await import_in_thread("orchestra.aio.prometheus.encoding")
        from orchestra.aio.prometheus.encoding import encode_in_pieces

        pieces = []
        for piece in encode_in_pieces(self.families, self._timestamp, self._has_process_metrics):
            pieces.append(piece)
            await yield_if_due(for_response=True)
        return b"".join(pieces)


def process_start_seconds() -> float:
    """Returns the Unix time at which this process has started."""
    from prometheus_client import ProcessCollector

    families = ProcessCollector(registry=None).collect()
    return next(each.samples[0].value for each in families if each.name == "process_start_time_seconds")


def add_build_info(metrics: Metrics) -> None:
    """Adds the metric by which monitoring stacks compare the versions of Kubernetes' components."""
    major, minor, _ = KUBERNETES_VERSION.split(".")
    metrics.gauge(
        "kubernetes_build_info", "The version of Kubernetes that Orchestra reports; always 1.", 1,
        major=major, minor=minor, git_version=REPORTED_VERSION,
    )  # fmt: skip


@contextlib.asynccontextmanager
async def serve_metrics(listen: str, read: Callable[[], Awaitable[Metrics]]) -> AsyncIterator[int]:
    """Serves GET /metrics at the address `listen` (HOST:PORT) during the `with` block, and yields the port.

    `read` collects the metrics, and is called once for each scrape. A client has 5 seconds to send its
    request. At most 8 responses are built and sent at once, each within 10 seconds.

    Raises: OrchestraError if it cannot listen on the address, UsageError for an invalid one.
    """
    check_address(listen)
    host, _, port = listen.rpartition(":")
    scrapes = asyncio.Semaphore(_SCRAPES_MAX)

    async def answer(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        from orchestra.aio.http1 import BadHead, ServerConnection

        http = ServerConnection(reader.read, _REQUEST_BYTES_MAX)
        # A client may send nothing, or disconnect.
        with contextlib.suppress(OSError), contextlib.closing(writer):
            try:
                async with asyncio.timeout(_REQUEST_TIMEOUT_SECONDS):
                    request = await http.read_request()
            except BadHead as error:
                writer.write(http.text(error.status, str(error)))
                return
            async with scrapes, asyncio.timeout(_RESPONSE_TIMEOUT_SECONDS):
                writer.write(await _build_response(http, request, read))
                await writer.drain()

    try:
        server = await asyncio.start_server(answer, host.strip("[]"), int(port), limit=_REQUEST_BYTES_MAX)
    except OSError as error:
        raise OrchestraError(f"cannot serve metrics on {listen}: {error.strerror or error}") from error
    async with server:
        yield server.sockets[0].getsockname()[1]


async def _build_response(
    http: "ServerConnection", request: "RequestHead", read: Callable[[], Awaitable[Metrics]]
) -> bytes:
    if request.method not in ("GET", "HEAD"):
        return http.text(405, "use GET")
    if request.target.partition("?")[0] != "/metrics":
        return http.text(404, "metrics are at /metrics")
    try:
        body = await (await read()).encode()
    except OrchestraError as error:
        return http.text(503, str(error))
    except Exception as error:  # noqa: BLE001 - a failed scrape must not look like a stopped server
        log.error("cannot collect metrics", cause=error)
        return http.text(500, "see the log")
    return http.response(200, {"Content-Type": CONTENT_TYPE}, body)
