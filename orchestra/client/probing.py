"""Sends a steady stream of requests to one server, and counts which of them fail."""

import asyncio
import contextlib
import os
from collections.abc import Awaitable, Callable
from typing import Final
from urllib.parse import quote

from orchestra.aio.http1 import BadHead, status_of_get
from orchestra.objects.probe_traffic import Traffic, TrafficCounter

Connect = Callable[[], Awaitable[tuple[asyncio.StreamReader, asyncio.StreamWriter]]]

_IN_FLIGHT_MAX: Final = 256
# A body is read for this long, and discarded. Closing with unread data would reset the connection, which many
# servers log as an error.
_BODY_SECONDS: Final = 0.25
# The characters that have a meaning in a URL's path or query. "%" keeps a path that is already encoded.
_URL_SYNTAX: Final = "/?:@!$&'()*+,;=%[]"
_ERROR_CHARS: Final = 80


async def run_probe(
    connect: Connect,
    counter: TrafficCounter,
    *,
    host: str,
    path: str,
    interval: float = 0.05,
    timeout: float = 3.0,
    stop: asyncio.Event,
) -> Traffic:
    """Starts a request on a new connection every `interval` seconds, without waiting for earlier ones.

    Once `stop` is set, it lets the requests in flight end, and returns the traffic as of the stop. The times
    in `counter` are seconds since this call.

    Args:
        connect: Opens a connection. An OSError counts as a failed request, and other errors end the probe.
        host: The value of the Host header.
        path: The path of an HTTP GET request, which fails with a status of 500 or more. With "", a request is
            only a TCP connection.
        timeout: The seconds for connecting and for the response's head together.
    """
    if not (interval > 0 and timeout > 0):
        raise ValueError(f"a probe's interval and timeout must be above 0, not {interval:g} and {timeout:g}")
    # Spaces, line breaks and the like are percent-encoded.
    target = quote(path if path.startswith("/") else f"/{path}", safe=_URL_SYNTAX)
    headers = {"Host": quote(host, safe=":[]"), "User-Agent": "orchestra-probe", "Accept": "*/*"}
    loop = asyncio.get_running_loop()
    started = loop.time()
    duration = float("inf")
    in_flight: set[asyncio.Task[None]] = set()

    async def send() -> None:
        with contextlib.ExitStack() as stack:
            try:
                async with asyncio.timeout(timeout):
                    reader, writer = await connect()
                    stack.callback(writer.close)
                    status = await status_of_get(reader, writer, target, headers) if path else 0
            except OSError as error:
                counter.fail(error_phrase(error))
                return
            if status >= 500:
                counter.fail(f"status {status}")
                return
            counter.succeed(min(loop.time() - started, duration))
            if path:
                await _discard_body(reader)

    async with asyncio.TaskGroup() as requests:
        due = started
        while not stop.is_set():
            if len(in_flight) < _IN_FLIGHT_MAX:
                task = requests.create_task(send())
                in_flight.add(task)
                task.add_done_callback(in_flight.discard)
            # The requests that a stalled event loop has missed are not made up for in a burst.
            due = max(due + interval, loop.time())
            with contextlib.suppress(TimeoutError):
                async with asyncio.timeout_at(due):
                    await stop.wait()
        duration = loop.time() - started
    return counter.traffic(duration)


def error_phrase(error: Exception) -> str:
    """Returns a few words without addresses or ports, so that equal failures are counted together."""
    if isinstance(error, TimeoutError):
        return "timed out"
    if isinstance(error, BadHead):
        return "response head too large" if error.status == 431 else "not an HTTP response"
    if isinstance(error, ConnectionRefusedError):
        return "connection refused"
    if isinstance(error, ConnectionResetError | BrokenPipeError):
        return "connection reset"
    if isinstance(error, OSError) and error.errno and error.errno > 0:
        return os.strerror(error.errno).lower()
    return str(error)[:_ERROR_CHARS] or "connection failed"


async def _discard_body(reader: asyncio.StreamReader) -> None:
    # The request has been counted already, so neither the timeout nor a reset matters.
    with contextlib.suppress(OSError):
        async with asyncio.timeout(_BODY_SECONDS):
            while await reader.read(1 << 16):
                pass
