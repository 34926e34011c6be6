"""TlsTransport, both ends in memory."""

import asyncio
import random
from collections.abc import Callable
from typing import Any

import pytest
from hypothesis import given
from hypothesis import strategies as st

from orchestra.aio.rpc.contract import Tls
from orchestra.aio.rpc.native.certificates import client_context, server_context
from orchestra.aio.rpc.native.tls import TlsTransport
from tests.integration.rpc.certificates import Authority

Contexts = tuple[Any, Any]


class Wire(asyncio.Transport):
    """What one end writes, until it is delivered to the other."""

    def __init__(self) -> None:
        super().__init__()
        self.written = bytearray()
        self.is_closed = False

    def write(self, data: Any) -> None:
        assert not self.is_closed
        self.written += data

    def close(self) -> None:
        self.is_closed = True


class User(asyncio.Protocol):
    """Keeps what it hears."""

    def __init__(self) -> None:
        self.received = bytearray()
        self.lost: list[Exception | None] = []

    def data_received(self, data: bytes) -> None:
        self.received += data

    def connection_lost(self, error: Exception | None) -> None:
        self.lost.append(error)


class End:
    """A transport with TLS, its user and its wire."""

    def __init__(self, context: Any, name: str | None = None) -> None:
        self.user, self.wire = User(), Wire()
        self.settled: list[str] = []
        self.tls = TlsTransport(self.user, context, server_name=name, on_handshake_done=self.settled.append)

    def deliver(self, other: "End", cut: Callable[[int], int]) -> bool:
        """Delivers what this end has written, in pieces. Returns whether there was anything."""
        data, self.wire.written = bytes(self.wire.written), bytearray()
        rest = data
        while rest:
            size = cut(len(rest))
            other.tls.data_received(rest[:size])
            rest = rest[size:]
        return bool(data)


@pytest.fixture(scope="module")
def contexts(tmp_path_factory: pytest.TempPathFactory) -> Contexts:
    """A server's, and that of a client which trusts it."""
    authority = Authority(tmp_path_factory.mktemp("certificates"), "authority")
    server = Tls(b"", *authority.sign("DNS:server"))
    return server_context(server), client_context(Tls(authority.certificate))


def connected(contexts: Contexts, cut: Callable[[int], int] = int) -> tuple[End, End]:
    server, client = End(contexts[0]), End(contexts[1], "server")
    for end in (server, client):
        end.tls.connection_made(end.wire)
    exchange(server, client, cut)
    assert server.settled == client.settled == [""]
    return server, client


def exchange(server: End, client: End, cut: Callable[[int], int] = int) -> None:
    while client.deliver(server, cut) | server.deliver(client, cut):
        pass


@given(st.lists(st.tuples(st.booleans(), st.integers(1, 100_000)), max_size=8), st.integers(0, 1 << 32))
def test_any_cut_of_the_stream_gives_the_same_bytes(
    contexts: Contexts, messages: list[tuple[bool, int]], seed: int
) -> None:
    rng = random.Random(seed)

    def cut(size: int) -> int:
        return min(size, rng.choice((1, 5, 6, 100, 16_384, 200_000)))

    server, client = connected(contexts, cut)
    sent = {server: b"", client: b""}
    for to_server, size in messages:
        sender = client if to_server else server
        data = rng.randbytes(size)
        sender.tls.write(data)
        sent[sender] += data
        if rng.random() < 0.5:
            exchange(server, client, cut)
    exchange(server, client, cut)
    assert server.user.received == sent[client]
    assert client.user.received == sent[server]


def test_a_close_reaches_the_other_end_after_the_data(contexts: Contexts) -> None:
    server, client = connected(contexts)
    client.tls.write(b"last words")
    client.tls.close()
    assert client.wire.is_closed
    client.deliver(server, int)
    assert server.user.received == b"last words"
    # By close_notify alone: the socket has not ended.
    assert server.wire.is_closed
    server.tls.connection_lost(None)
    assert server.user.lost == [None]


def test_changed_bytes_end_the_connection(contexts: Contexts) -> None:
    server, client = connected(contexts)
    client.tls.write(b"pay 1")
    client.wire.written[-1] ^= 1
    client.deliver(server, int)
    assert server.user.received == b""
    assert server.wire.is_closed
    server.tls.connection_lost(None)
    assert "bad record mac" in str(server.user.lost[0])


def test_a_hello_without_end_is_refused(contexts: Contexts) -> None:
    server = End(contexts[0])
    server.tls.connection_made(server.wire)
    # As long as OpenSSL lets it be.
    hello = b"\1" + (131_396).to_bytes(3, "big") + bytes(131_395)
    for at in range(0, len(hello), 16_384):
        part = hello[at : at + 16_384]
        server.tls.data_received(b"\x16\3\1" + len(part).to_bytes(2, "big") + part)
    assert server.settled == ["its TLS handshake is too long"]
    assert server.wire.is_closed
