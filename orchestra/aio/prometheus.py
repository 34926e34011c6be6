"""Serves the metrics of a master or an agent to Prometheus, in its text format.

This module is imported only when metrics are needed.
Source: Prometheus, "Exposition formats", text format 0.0.4.
"""

import asyncio
import contextlib
import os
import resource
from collections.abc import AsyncIterator, Awaitable, Callable, Mapping, Sequence
from itertools import accumulate, chain
from typing import TYPE_CHECKING

from orchestra.aio.rpc.channel import check_address
from orchestra.base.errors import OrchestraError
from orchestra.base.log import get_logger
from orchestra.base.versions import KUBERNETES_VERSION, REPORTED_VERSION

if TYPE_CHECKING:
    from orchestra.aio.http1 import RequestHead, ServerConnection

log = get_logger("metrics")

_CONTENT_TYPE = "text/plain; version=0.0.4; charset=utf-8"
_REQUEST_BYTES_MAX = 16 << 10
_REQUEST_TIMEOUT_SECONDS = 5.0
_RESPONSE_TIMEOUT_SECONDS = 10.0
_SCRAPES_MAX = 8


class Metrics:
    """The samples of one scrape, grouped by metric family as the format requires."""

    def __init__(self) -> None:
        # The lines of each family: its help, its type, and then its samples.
        self.families: dict[str, list[str]] = {}
        # Families that replace those of the same name for a scraper that was set up for Kubernetes. `text`
        # leaves them out.
        self.for_kubernetes: Metrics | None = None

    def gauge(self, name: str, help_: str, value: float, /, **labels: str) -> None:
        """Adds a sample of a gauge. The family's help text is that of its first sample."""
        self.add("gauge", name, help_, value, label_pairs(labels))

    def counter(self, name: str, help_: str, value: float, /, **labels: str) -> None:
        """Adds a sample of a counter."""
        self.add("counter", name, help_, value, label_pairs(labels))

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
        lines = self._family("histogram", name, help_)
        pairs = label_pairs(labels)
        start = f"{name}_bucket{{{pairs}," if pairs else f"{name}_bucket{{"
        for bound, count in zip((*bounds, "+Inf"), accumulate(counts), strict=True):
            lines.append(f'{start}le="{bound}"}} {count}')
        lines += _sample(f"{name}_sum", pairs, total), _sample(f"{name}_count", pairs, sum(counts))

    def add(self, kind: str, name: str, help_: str, value: float, pairs: str) -> None:
        """Adds a sample of a "gauge" or a "counter". `pairs` is from `label_pairs`, and can be reused."""
        self._family(kind, name, help_).append(_sample(name, pairs, value))

    def _family(self, kind: str, name: str, help_: str) -> list[str]:
        lines = self.families.get(name)
        if lines is None:
            lines = self.families[name] = [f"# HELP {name} {help_}", f"# TYPE {name} {kind}"]
        return lines

    def text(self, timestamp_ms: int | None = None) -> str:
        """Returns all samples in the text format, each with the Unix time `timestamp_ms` if that is given."""
        lines = [*chain.from_iterable(self.families.values())]
        if timestamp_ms is not None:
            lines = [line if line.startswith("#") else f"{line} {timestamp_ms}" for line in lines]
        return "\n".join([*lines, ""])


def label_pairs(labels: Mapping[str, str]) -> str:
    """Formats labels as they appear between the braces of a sample."""
    return ",".join(f'{key}="{_escaped(text)}"' for key, text in labels.items())


def _escaped(text: str) -> str:
    # This is several times faster than `str.translate`.
    return text.replace("\\", "\\\\").replace('"', '\\"').replace("\n", "\\n")


def _sample(name: str, pairs: str, value: float) -> str:
    return f"{name}{{{pairs}}} {value}" if pairs else f"{name} {value}"


def _process_stat() -> list[str]:
    """Returns the fields of /proc/self/stat after the command. Index 0 is field 3 of proc_pid_stat(5)."""
    with open("/proc/self/stat") as stat:
        return stat.read().rpartition(")")[2].split()


def process_start_seconds() -> float:
    """Returns the Unix time at which this process has started."""
    with open("/proc/stat") as system_stat:
        boot_time = next(int(line.split()[1]) for line in system_stat if line.startswith("btime"))
    return boot_time + int(_process_stat()[19]) / os.sysconf("SC_CLK_TCK")


def add_process_metrics(metrics: Metrics) -> None:
    """Adds metrics of this process, with the names that Prometheus' client libraries use."""
    ticks_per_second = os.sysconf("SC_CLK_TCK")
    page_bytes = os.sysconf("SC_PAGE_SIZE")
    fields = _process_stat()
    user_ticks, system_ticks = map(int, fields[11:13])
    virtual_bytes, resident_pages = map(int, fields[20:22])
    cpu_seconds = (user_ticks + system_ticks) / ticks_per_second
    metrics.counter("process_cpu_seconds_total", "CPU time spent, in seconds.", cpu_seconds)
    metrics.gauge("process_resident_memory_bytes", "Resident memory in bytes.", resident_pages * page_bytes)
    metrics.gauge("process_virtual_memory_bytes", "Virtual memory in bytes.", virtual_bytes)
    metrics.gauge(
        "process_start_time_seconds", "Start of the process, in Unix time.", process_start_seconds()
    )
    metrics.gauge("process_open_fds", "Open file descriptors.", len(os.listdir("/proc/self/fd")))
    max_fds = resource.getrlimit(resource.RLIMIT_NOFILE)[0]
    metrics.gauge("process_max_fds", "The limit on open file descriptors.", max_fds)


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
        body = (await read()).text().encode()
    except OrchestraError as error:
        return http.text(503, str(error))
    except Exception as error:  # noqa: BLE001 - a failed scrape must not look like a stopped server
        log.error("cannot collect metrics", cause=error)
        return http.text(500, "see the log")
    return http.response(200, {"Content-Type": _CONTENT_TYPE}, body)
