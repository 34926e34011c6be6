"""Serves metrics to Prometheus, in its text format. It is imported only if a metrics address is configured.

The library prometheus-client is not used because it adds 3 to 4 MB to an agent that idles at 42 MB and may
take 45.
Source: Prometheus, "Exposition formats", text format 0.0.4.
"""

import asyncio
import contextlib
import os
import resource
from collections.abc import AsyncIterator, Awaitable, Callable, Mapping, Sequence
from itertools import accumulate, chain

from orchestra.aio.rpc.channel import check_address
from orchestra.base.errors import OrchestraError
from orchestra.base.log import get_logger

log = get_logger("metrics")

_CONTENT_TYPE = "text/plain; version=0.0.4; charset=utf-8"
_REQUEST_BYTES_MAX = 16 << 10
_REQUEST_S = 5.0
_ANSWER_S = 10.0
_SCRAPES_MAX = 8
# A client causes these errors when it sends nothing, sends too much, or disconnects.
_CLIENT_ERRORS = (OSError, TimeoutError, asyncio.IncompleteReadError, asyncio.LimitOverrunError)
_ESCAPES = str.maketrans({"\\": "\\\\", '"': '\\"', "\n": "\\n"})


class Metrics:
    """The samples of one scrape, grouped by metric family as the format requires."""

    def __init__(self) -> None:
        # The lines of each family: its help, its type, and then its samples.
        self.families: dict[str, list[str]] = {}

    def gauge(self, name: str, help_: str, value: float, /, **labels: str) -> None:
        """Adds a sample of a gauge. The family's help text is that of its first sample."""
        self._add("gauge", name, help_, value, labels)

    def counter(self, name: str, help_: str, value: float, /, **labels: str) -> None:
        """Adds a sample of a counter."""
        self._add("counter", name, help_, value, labels)

    def histogram(
        self, name: str, help_: str, bounds: Sequence[float], counts: Sequence[int], total: float
    ) -> None:
        """Adds a histogram. `counts` has each bucket's own count, and then the count above all bounds."""
        self.families[name] = [
            f"# HELP {name} {help_}",
            f"# TYPE {name} histogram",
            *(
                f'{name}_bucket{{le="{bound}"}} {count}'
                for bound, count in zip((*bounds, "+Inf"), accumulate(counts), strict=True)
            ),
            f"{name}_sum {total}",
            f"{name}_count {sum(counts)}",
        ]

    def _add(self, kind: str, name: str, help_: str, value: float, labels: Mapping[str, str]) -> None:
        lines = self.families.get(name)
        if lines is None:
            lines = self.families[name] = [f"# HELP {name} {help_}", f"# TYPE {name} {kind}"]
        pairs = ",".join(f'{key}="{text.translate(_ESCAPES)}"' for key, text in labels.items())
        lines.append(f"{name}{{{pairs}}} {value}" if pairs else f"{name} {value}")

    def text(self) -> str:
        """Returns all samples in the text format."""
        return "\n".join([*chain.from_iterable(self.families.values()), ""])


def add_process_metrics(metrics: Metrics) -> None:
    """Adds metrics of this process, with the names that Prometheus' client libraries use."""
    tick = os.sysconf("SC_CLK_TCK")
    page = os.sysconf("SC_PAGE_SIZE")
    with open("/proc/self/stat") as stat, open("/proc/stat") as machine:
        fields = stat.read().rpartition(")")[2].split()
        booted = next(int(line.split()[1]) for line in machine if line.startswith("btime"))
    cpu = (int(fields[11]) + int(fields[12])) / tick
    metrics.counter("process_cpu_seconds_total", "CPU time spent, in seconds.", cpu)
    metrics.gauge("process_resident_memory_bytes", "Resident memory in bytes.", int(fields[21]) * page)
    metrics.gauge("process_virtual_memory_bytes", "Virtual memory in bytes.", int(fields[20]))
    began = booted + int(fields[19]) / tick
    metrics.gauge("process_start_time_seconds", "Start of the process, in Unix time.", began)
    metrics.gauge("process_open_fds", "Open file descriptors.", len(os.listdir("/proc/self/fd")))
    most = resource.getrlimit(resource.RLIMIT_NOFILE)[0]
    metrics.gauge("process_max_fds", "Most file descriptors that may be open.", most)


@contextlib.asynccontextmanager
async def serve_metrics(listen: str, read: Callable[[], Awaitable[Metrics]]) -> AsyncIterator[int]:
    """Serves GET /metrics at HOST:PORT while the block runs; yields the port.

    `read` collects the metrics, and is called once for each scrape.
    Bound: 8 scrapes at once, each with a small request and ten seconds.
    Raises: OrchestraError if it cannot listen on the address, UsageError for an invalid one.
    """
    host, _, port = check_address(listen).rpartition(":")
    scrapes = asyncio.Semaphore(_SCRAPES_MAX)

    async def answer(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        with contextlib.suppress(*_CLIENT_ERRORS):
            async with asyncio.timeout(_REQUEST_S):
                head = await reader.readuntil(b"\r\n\r\n")
            async with scrapes, asyncio.timeout(_ANSWER_S):
                writer.write(await _answer(head, read))
                await writer.drain()
        writer.close()

    try:
        server = await asyncio.start_server(answer, host.strip("[]"), int(port), limit=_REQUEST_BYTES_MAX)
    except OSError as error:
        raise OrchestraError(f"cannot serve metrics on {listen}: {error.strerror or error}") from error
    async with server:
        yield server.sockets[0].getsockname()[1]


async def _answer(head: bytes, read: Callable[[], Awaitable[Metrics]]) -> bytes:
    words = head.split(b"\r\n", 1)[0].split()
    status = "200 OK"
    kind = _CONTENT_TYPE
    if len(words) != 3 or words[0] not in (b"GET", b"HEAD"):
        status = "405 Method Not Allowed"
        kind = "text/plain"
        body = "use GET\n"
    elif words[1].partition(b"?")[0] != b"/metrics":
        status = "404 Not Found"
        kind = "text/plain"
        body = "metrics are at /metrics\n"
    else:
        try:
            body = (await read()).text()
        except OrchestraError as error:
            status = "503 Service Unavailable"
            kind = "text/plain"
            body = f"{error}\n"
        except Exception as error:  # noqa: BLE001 - a failed scrape must not look like a stopped server
            log.error("cannot collect metrics", error)
            status = "500 Internal Server Error"
            kind = "text/plain"
            body = "see the log\n"
    data = body.encode()
    lines = (
        f"HTTP/1.1 {status}",
        f"Content-Type: {kind}",
        f"Content-Length: {len(data)}",
        "Connection: close",
    )
    answer = "\r\n".join((*lines, "", "")).encode()
    return answer if words and words[0] == b"HEAD" else answer + data
