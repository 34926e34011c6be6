"""Tries many ports and host names at once, from the machines of a test network."""

import asyncio
import contextlib
import functools
import socket
import ssl
import threading
from collections.abc import Collection, Iterator, Set
from concurrent.futures import ThreadPoolExecutor
from typing import Final, NamedTuple

import dns.message

from scripts.harness.network import Network
from tests.waiting import until_blocking

# The answer of a port. That of a host name is its HTTP status.
OPEN: Final = "open"
HTTPS_PORT: Final = 443
# How long a round waits for the next of the answers that it expects, and at its end for any others.
_PATIENCE_SECONDS: Final = 2.5
_SILENCE_SECONDS: Final = 0.5
_RESEND_SECONDS: Final = 0.5
# The pause between two rounds of `watching`, and how long each of its attempts lasts.
_WATCH_PAUSE_SECONDS: Final = 0.1
_WATCH_SECONDS: Final = 2.0
# The test's applications answer any datagram, and a DNS server answers this one.
_DATAGRAM: Final = dns.message.make_query("kubernetes.default.svc.cluster.local", "A").to_wire()


class Attempt(NamedTuple):
    """One machine's try of a port or, with `host`, of a route."""

    client: str
    address: str
    protocol: str
    port: int
    host: str = ""
    path: str = "/"

    def __str__(self) -> str:
        route = f" {self.host}{self.path}" if self.host else ""
        return f"{self.client} -> {self.address} {self.port}/{self.protocol}{route}"


def try_all(
    network: Network, attempts: Collection[Attempt], awaited: Collection[Attempt] = ()
) -> dict[Attempt, str]:
    """Returns the answers. The `awaited` ones set the pace, so a slow machine waits longer for the others."""

    async def run() -> dict[Attempt, str]:
        tasks = {each: asyncio.create_task(_answer(network, each)) for each in attempts}
        pending = {tasks[each] for each in awaited}
        while pending:
            done, pending = await asyncio.wait(pending, timeout=_PATIENCE_SECONDS)
            if not done:
                break
        await asyncio.wait(tasks.values(), timeout=_SILENCE_SECONDS)
        return {each: task.result() for each, task in tasks.items() if task.done() and task.result()}

    return asyncio.run(run())


def wait_for_answers(network: Network, expected: Set[Attempt], silent: Set[Attempt] = frozenset()) -> None:
    """Waits until, in one round, all of `expected` are answered and none of `silent`."""

    def wrong() -> list[str]:
        return sorted(map(str, expected ^ try_all(network, expected | silent, expected).keys()))

    until_blocking(wrong, lambda found: not found, what="the right answers")


@contextlib.contextmanager
def watching(network: Network, attempts: Collection[Attempt]) -> Iterator[set[Attempt]]:
    """Repeats the attempts on new sockets during the block. The set gets each one that is ever answered.

    A TCP port must send data. Until a new node has its rules, its agent accepts a stranger and hangs up.
    """
    answered: set[Attempt] = set()
    ended = threading.Event()

    async def record(attempt: Attempt) -> None:
        with contextlib.suppress(TimeoutError):
            if await asyncio.wait_for(_answer(network, attempt, needs_data=True), _WATCH_SECONDS):
                answered.add(attempt)

    async def run() -> None:
        async with asyncio.TaskGroup() as tasks:
            while not ended.is_set():
                for each in attempts:
                    tasks.create_task(record(each))
                await asyncio.sleep(_WATCH_PAUSE_SECONDS)

    with ThreadPoolExecutor(1) as thread:
        watcher = thread.submit(asyncio.run, run())
        try:
            yield answered
        finally:
            ended.set()
            watcher.result()


async def _answer(network: Network, attempt: Attempt, *, needs_data: bool = False) -> str:
    """Returns "" for a refusal or the status 404. It waits without end for a silent port."""
    family = socket.AF_INET6 if ":" in attempt.address else socket.AF_INET
    with network.entered(attempt.client):
        client = socket.socket(family, socket.SOCK_DGRAM if attempt.protocol == "UDP" else socket.SOCK_STREAM)
    with client:
        client.setblocking(False)
        try:
            await asyncio.get_running_loop().sock_connect(client, (attempt.address, attempt.port))
            if attempt.protocol == "UDP":
                await _exchange_datagrams(client)
            elif attempt.host:
                return await _status(client, attempt)
            elif needs_data:
                client.send(b"GET / HTTP/1.0\r\n\r\n")
                return OPEN if await asyncio.get_running_loop().sock_recv(client, 1) else ""
            return OPEN
        except OSError:
            return ""


async def _exchange_datagrams(client: socket.socket) -> None:
    while True:
        client.send(_DATAGRAM)
        with contextlib.suppress(TimeoutError):
            await asyncio.wait_for(asyncio.get_running_loop().sock_recv(client, 512), _RESEND_SECONDS)
            return


async def _status(client: socket.socket, attempt: Attempt) -> str:
    if attempt.port == HTTPS_PORT:
        streams = asyncio.open_connection(sock=client, ssl=_unverified(), server_hostname=attempt.host)
    else:
        streams = asyncio.open_connection(sock=client)
    reader, writer = await streams
    try:
        # A header that names a private address must not make the client an insider.
        headers = f"Host: {attempt.host}\r\nX-Forwarded-For: 192.168.1.50\r\nConnection: close\r\n"
        writer.write(f"GET {attempt.path} HTTP/1.1\r\n{headers}\r\n".encode())
        status = (await reader.readline())[9:12].decode()
        return "" if status == "404" else status
    finally:
        writer.transport.abort()


@functools.cache
def _unverified() -> ssl.SSLContext:
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    context.check_hostname = False
    context.verify_mode = ssl.CERT_NONE
    return context
