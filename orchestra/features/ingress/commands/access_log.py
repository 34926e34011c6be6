"""Implements `orchestra logs ingress/NAME`, and the same for Gateway routes: the log lines of one route.

The masters collect the latest lines from all nodes that run the proxy. To follow the log, the command asks
again every second, for the lines after each node's last one.
"""

import asyncio
from datetime import UTC, datetime

from orchestra.base.errors import UsageError
from orchestra.cli.session import Session
from orchestra.cli.standard_output import ByteWriter
from orchestra.features.ingress.model.annotations.access_logs import ACCESS_LOG_ANNOTATION
from orchestra.pb import insight_v1_pb2 as pb

_POLL_SECONDS = 1.0
_UNSUPPORTED_FLAGS = ("all-containers", "all-pods", "container", "limit-bytes", "previous", "selector")


def silence_warning(node: str) -> str:
    """Returns the warning about a node whose proxy has not been heard."""
    return f"warning: the requests of node {node} are missing: its agent does not answer"


def format_line(line: pb.AccessLogLine, *, prefix: bool, timestamps: bool) -> bytes:
    """Returns a line as it is printed. `prefix` adds its node."""
    start = f"[node/{line.node}] " if prefix else ""
    if timestamps:
        start += datetime.fromtimestamp(line.time, UTC).strftime("%Y-%m-%dT%H:%M:%S.%fZ ")
    return start.encode() + line.text + b"\n"


async def print_access_log(kind: str, session: Session, name: str, tail: int | None, since: float) -> int:
    """Prints a route's lines. `since` is a Unix time, and `tail` a number of lines from the end."""
    options = session.options
    for flag in _UNSUPPORTED_FLAGS:
        if getattr(options, flag.replace("-", "_")):
            raise UsageError(f"--{flag} does not apply to {kind.lower()} objects")
    if not name or len(session.arguments) > 1:
        raise UsageError(f"expected 'logs [-f] {kind.lower()}/NAME'")
    # The request has 32 bits for this number.
    tail = tail and min(tail, 2**31)
    sink = ByteWriter(session.out)
    reported_nodes: set[str] = set()
    positions: dict[str, int] = {}
    is_first = True
    while is_first or options.follow:
        if not is_first:
            await asyncio.sleep(_POLL_SECONDS)
        answer = await session.client.access_log(
            kind, session.namespace, name, tail_lines=tail, since=since, positions=positions
        )
        if is_first and answer.positions and not answer.is_enabled:
            session.warn(
                "Only failed requests are logged. To log all, run: orchestra annotate --overwrite "
                f"-n {session.namespace} {kind.lower()}/{name} {ACCESS_LOG_ANNOTATION}=true"
            )
        session.warn_all(
            [silence_warning(each) for each in answer.silent_nodes if each not in reported_nodes]
        )
        reported_nodes = set(answer.silent_nodes)
        lines = (format_line(it, prefix=options.prefix, timestamps=options.timestamps) for it in answer.lines)
        sink.write(b"".join(lines))
        positions = dict(answer.positions)
        tail = None
        is_first = False
    return 0
