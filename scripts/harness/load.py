"""HTTP load: clients that send requests and count the results. No request is sent twice."""

import asyncio
import socket
import ssl
import time
from collections import Counter
from collections.abc import Mapping
from contextlib import nullcontext
from dataclasses import dataclass, field
from types import TracebackType
from typing import Self
from urllib.parse import urlencode

from orchestra.base.addresses import host_port
from orchestra_agent.network.kernel import netns

REQUEST_SECONDS = 30.0
# TCP sends an unanswered SYN again after a second.
_SLOW_MS = 900.0


@dataclass(slots=True)
class Tally:
    """The results of all clients. answers: how often each was returned. failures: an error for each failed request."""

    answers: Counter[str] = field(default_factory=Counter)
    failures: list[str] = field(default_factory=list)
    latencies_ms: list[float] = field(default_factory=list)

    @property
    def asked(self) -> int:
        """How many requests have ended."""
        return self.answers.total() + len(self.failures)

    @property
    def slow(self) -> int:
        """How many answers took as long as a retransmitted SYN."""
        return sum(ms > _SLOW_MS for ms in self.latencies_ms)

    async def count(self, caller: "Caller") -> None:
        """Sends one request and adds its result."""
        began = time.perf_counter()
        try:
            body = await caller.ask()
        except (OSError, ValueError) as failure:
            self.failures.append(f"{caller.server}: {type(failure).__name__}: {failure}")
        else:
            self.answers[" ".join(body.split()[:2])] += 1
            self.latencies_ms.append((time.perf_counter() - began) * 1000)


class Caller:
    """A client of one server. network: a descriptor of the network namespace from which it calls.

    keep_alive: it uses a connection until an answer says `Connection: close`. name: the host that it asks
    for, if that is not the server's address. tls: with it the client speaks HTTPS.
    """

    def __init__(
        self,
        host: str,
        port: int,
        *,
        keep_alive: bool = False,
        network: int | None = None,
        name: str = "",
        tls: ssl.SSLContext | None = None,
    ) -> None:
        self.server = name or host_port(host, port)
        self._tls = tls
        self._address = (host, port)
        self._keep_alive = keep_alive
        self._network = network
        self._streams: tuple[asyncio.StreamReader, asyncio.StreamWriter] | None = None

    async def ask(self, path: str = "/", form: Mapping[str, str] | None = None, status: int = 200) -> str:
        """Sends a GET request, or posts a form. Returns the body.

        Raises: OSError, TimeoutError, ValueError when the answer is incomplete or has another status.
        """
        head = f"{path} HTTP/1.{int(self._keep_alive)}\r\nHost: {self.server}\r\n"
        request = f"GET {head}\r\n"
        stays_open = False
        if form is not None:
            request = f"POST {head}Content-Length: {len(urlencode(form))}\r\n\r\n{urlencode(form)}"
        try:
            async with asyncio.timeout(REQUEST_SECONDS):
                reader, writer = self._streams = self._streams or await self._connect()
                writer.write(request.encode())
                body, stays_open = await _answer(reader, status)
        except asyncio.IncompleteReadError as error:
            raise ValueError(f"the connection ended before the answer: {error}") from None
        finally:
            if not (stays_open and self._keep_alive):
                self.close()
        return body

    async def _connect(self) -> tuple[asyncio.StreamReader, asyncio.StreamWriter]:
        with nullcontext() if self._network is None else netns.entered(self._network):
            made = socket.socket(socket.AF_INET6 if ":" in self._address[0] else socket.AF_INET)
        try:
            made.setblocking(False)
            await asyncio.get_running_loop().sock_connect(made, self._address)
        except BaseException:
            made.close()
            raise
        return await asyncio.open_connection(
            sock=made, ssl=self._tls, server_hostname=self.server if self._tls else None
        )

    def close(self) -> None:
        """Ends its connection, if it has one."""
        if self._streams is not None:
            self._streams[1].close()
            self._streams = None


async def _answer(reader: asyncio.StreamReader, status: int) -> tuple[str, bool]:
    """The body, and whether the server keeps the connection."""
    first, *lines = (await reader.readuntil(b"\r\n\r\n")).decode("latin-1").strip().split("\r\n")
    if f" {status} " not in first + " ":
        raise ValueError(f"answered {first!r}")
    headers = {name: value.strip() for name, _, value in (line.lower().partition(":") for line in lines)}
    body = await reader.readexactly(int(headers.get("content-length", 0)))
    default = "keep-alive" if first.startswith("HTTP/1.1") else "close"
    if "content-length" in headers and headers.get("connection", default) != "close":
        return body.decode(), True
    return (body + await reader.read()).decode(), False


async def ask(host: str, port: int, path: str = "/") -> str:
    """Sends a GET request on a new connection. See Caller.ask."""
    return await Caller(host, port).ask(path)


class Load:
    """Runs clients in the background: `async with Load([(host, port)]) as load: …`.

    keep_alive, network, name, tls: see Caller. tally: one that it shares with other loads.
    """

    def __init__(
        self,
        targets: list[tuple[str, int]],
        clients: int = 8,
        pause_seconds: float = 0.002,
        *,
        keep_alive: bool = False,
        network: int | None = None,
        name: str = "",
        tls: ssl.SSLContext | None = None,
        tally: Tally | None = None,
    ) -> None:
        self.tally = tally or Tally()
        self._clients = [
            [
                Caller(*target, keep_alive=keep_alive, network=network, name=name, tls=tls)
                for target in targets
            ]
            for _ in range(clients)
        ]
        self._pause_seconds = pause_seconds
        self._stop = asyncio.Event()
        self._tasks: list[asyncio.Task[None]] = []

    async def __aenter__(self) -> Self:
        self._tasks = [asyncio.create_task(self._client(*each)) for each in enumerate(self._clients)]
        return self

    async def __aexit__(
        self, kind: type[BaseException] | None, error: BaseException | None, trace: TracebackType | None
    ) -> None:
        self._stop.set()
        await asyncio.gather(*self._tasks)

    async def _client(self, turn: int, callers: list[Caller]) -> None:
        try:
            while not self._stop.is_set():
                await self.tally.count(callers[turn % len(callers)])
                turn += 1
                await asyncio.sleep(self._pause_seconds)
        finally:
            for caller in callers:
                caller.close()
