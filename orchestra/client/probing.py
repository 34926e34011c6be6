"""Sends a steady stream of requests to one server, and counts which of them fail."""

import asyncio
import contextlib
import os
import re
from collections.abc import Awaitable, Callable
from typing import Final
from urllib.parse import quote

from orchestra.objects.faults.traffic import Traffic, TrafficCounter

Connect = Callable[[], Awaitable[tuple[asyncio.StreamReader, asyncio.StreamWriter]]]

_IN_FLIGHT_MAX: Final = 256
_HEAD_BYTES_MAX: Final = 1 << 16
# A body is read for this long, and discarded. Closing with unread data would reset the connection, which many
# servers log as an error.
_BODY_SECONDS: Final = 0.25
_STATUS_LINE: Final = re.compile(rb"HTTP/1\.\d ([1-9]\d\d)\s")
# The characters that have a meaning in a URL's path or query. "%" keeps a path that is already encoded.
_URL_SYNTAX: Final = "/?:@!$&'()*+,;=%[]"
_ERROR_CHARS: Final = 80


class _BadResponse(Exception):
    """Its text is the error under which the request is counted."""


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
    request = encode_request(host, path) if path else b""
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
                    if request:
                        writer.write(request)
                        await _check_response(reader)
            except (OSError, _BadResponse) as error:
                counter.fail(error_phrase(error))
                return
            counter.succeed(min(loop.time() - started, duration))
            if request:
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


def encode_request(host: str, path: str) -> bytes:
    """Returns a GET request. Spaces, line breaks and the like in `host` and `path` are percent-encoded."""
    target = quote(path if path.startswith("/") else f"/{path}", safe=_URL_SYNTAX)
    return (
        f"GET {target} HTTP/1.1\r\nHost: {quote(host, safe=':[]')}\r\n"
        "User-Agent: orchestra-probe\r\nAccept: */*\r\nConnection: close\r\n\r\n"
    ).encode()


def error_phrase(error: Exception) -> str:
    """Returns a few words without addresses or ports, so that equal failures are counted together."""
    if isinstance(error, TimeoutError):
        return "timed out"
    if isinstance(error, ConnectionRefusedError):
        return "connection refused"
    if isinstance(error, ConnectionResetError | BrokenPipeError):
        return "connection reset"
    if isinstance(error, OSError) and error.errno and error.errno > 0:
        return os.strerror(error.errno).lower()
    return str(error)[:_ERROR_CHARS] or "connection failed"


async def _check_response(reader: asyncio.StreamReader) -> None:
    """Reads the head of the final response. Raises: _BadResponse, OSError."""
    received = 0
    status = 0
    while received <= _HEAD_BYTES_MAX:
        try:
            line = await reader.readuntil(b"\n")
        except asyncio.IncompleteReadError as error:
            raise _BadResponse(
                "incomplete response" if received or error.partial else "no response"
            ) from None
        except asyncio.LimitOverrunError:
            break
        received += len(line)
        if not status:
            match = _STATUS_LINE.match(line)
            if match is None:
                raise _BadResponse("not an HTTP response")
            status = int(match[1])
        elif not line.strip():
            if status >= 500:
                raise _BadResponse(f"status {status}")
            if status >= 200:
                return
            # The final response follows an informational one.
            status = 0
    raise _BadResponse("response head too large")


async def _discard_body(reader: asyncio.StreamReader) -> None:
    # The request has been counted already, so neither the timeout nor a reset matters.
    with contextlib.suppress(OSError):
        async with asyncio.timeout(_BODY_SECONDS):
            while await reader.read(1 << 16):
                pass
