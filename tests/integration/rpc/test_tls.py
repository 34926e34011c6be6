"""Servers and channels of the HTTP/2 engine with TLS, against each other, grpcio and openssl."""

import asyncio
import ssl
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from dataclasses import replace
from pathlib import Path
from typing import Any

import grpc
import grpc.aio
import pytest
import uvloop

from orchestra.aio.http2.grpc.status import Code
from orchestra.aio.rpc import causes
from orchestra.aio.rpc.contract import CallError, Method, Tls
from orchestra.aio.rpc.engine import ENGINE_VARIABLE, GRPCIO, HTTP2
from orchestra.aio.rpc.limits import Keepalive
from orchestra.aio.rpc.native import accepting
from orchestra.aio.rpc.native.channel import Http2Channel
from orchestra.aio.rpc.native.server import Http2Server
from orchestra.aio.rpc.server import RpcServer
from orchestra.base.errors import UsageError
from tests.integration.rpc.certificates import Authority, Pair

PATH = "/orchestra.test.Tls/Echo"
LARGEST = 16 << 20
# Masters and agents run on uvloop, programs that use the client on whatever they have.
LOOPS = pytest.mark.parametrize("new_loop", [asyncio.new_event_loop, uvloop.new_event_loop])


class Certificates:
    """Those of one authority and of a stranger."""

    def __init__(self, folder: Path) -> None:
        authority, strangers = Authority(folder, "authority"), Authority(folder, "stranger")
        self.folder = folder
        self.authority, self.stranger = authority.certificate, strangers.certificate
        self.server = authority.sign("IP:127.0.0.1,DNS:localhost")
        self.expired = authority.sign("IP:127.0.0.1", days=0)
        self.elsewhere = authority.sign("DNS:elsewhere,IP:192.0.2.1")
        self.client = authority.sign("DNS:client")
        self.strange_client = strangers.sign("DNS:client")

    def serving(self, pair: Pair | None = None, **settings: bool) -> Tls:
        return Tls(self.authority, *(pair or self.server), **settings)


@pytest.fixture(scope="module")
def certificates(tmp_path_factory: pytest.TempPathFactory) -> Certificates:
    return Certificates(tmp_path_factory.mktemp("certificates"))


async def echo(request: bytes, context: Any) -> bytes:
    """The caller's certificate, if the request is empty."""
    return request or context.peer_certificate() or b"no certificate"


@asynccontextmanager
async def serving(tls: Tls | None, **options: Any) -> AsyncIterator[tuple[Http2Server, int]]:
    methods = {PATH: Method(PATH, echo, None, None)}
    server = Http2Server(methods, request_bytes_max=LARGEST, response_bytes_max=LARGEST, tls=tls, **options)
    port = await server.start("127.0.0.1:0")
    try:
        yield server, port
    finally:
        await server.stop(0)


async def called(port: int, tls: Tls | None, host: str = "127.0.0.1") -> Any:
    async with Http2Channel(f"{host}:{port}", tls=tls) as channel:
        return await channel.unary_unary(PATH)(b"", timeout=60)


async def refusal(port: int, tls: Tls | None, host: str = "127.0.0.1") -> str:
    """Why a call could not be sent."""
    with pytest.raises(CallError) as refused:
        await called(port, tls, host)
    assert refused.value.code is Code.UNAVAILABLE
    assert not refused.value.sent
    return refused.value.details


@LOOPS
def test_one_port_serves_clients_with_and_without_tls(new_loop: Any, certificates: Certificates) -> None:
    async def main() -> None:
        tls = certificates.serving(requires_client=False, allows_plain_text=True)
        async with serving(tls) as (_, port):
            assert await called(port, None) == b"no certificate"
            assert await called(port, Tls(certificates.authority)) == b"no certificate"
            assert await called(port, Tls(certificates.authority), "localhost") == b"no certificate"
            identified = Tls(certificates.authority, *certificates.client)
            expected = ssl.PEM_cert_to_DER_cert(certificates.client.certificate.decode())
            assert await called(port, identified) == expected
            unknown = await refusal(port, Tls(certificates.authority, *certificates.strange_client))
            assert "requires a client certificate that it trusts" in unknown

    with asyncio.Runner(loop_factory=new_loop) as runner:
        runner.run(main())


async def test_clients_that_a_server_refuses_learn_why_and_so_does_its_log(
    certificates: Certificates, caplog: pytest.LogCaptureFixture
) -> None:
    async with serving(certificates.serving()) as (_, port):
        assert await called(port, Tls(certificates.authority, *certificates.client))
        for _ in range(2):
            assert "certificate required" in await refusal(port, Tls(certificates.authority))
            assert await refusal(port, None) == causes.CLOSED_IMMEDIATELY
    async with serving(None) as (_, port):
        assert await refusal(port, Tls(certificates.authority)) == causes.NO_TLS
    # Each cause once: strangers must not fill the disk.
    assert [record.values["why"] for record in caplog.records] == [
        "it has no certificate",
        "it does not use TLS, which this port requires",
        "it uses TLS, and this port has none",
    ]


async def test_clients_refuse_servers_whose_certificate_does_not_prove_their_name(
    certificates: Certificates,
) -> None:
    trusting = Tls(certificates.authority)
    async with serving(certificates.serving(requires_client=False)) as (server, port):
        unknown = await refusal(port, Tls(certificates.stranger))
        assert unknown == "its certificate is not trusted (unknown authority)"
        server.renew_tls(certificates.serving(certificates.expired, requires_client=False))
        assert await refusal(port, trusting) == "its certificate has expired"
        server.renew_tls(certificates.serving(certificates.elsewhere, requires_client=False))
        assert await refusal(port, trusting) == causes.WRONG_HOSTNAME
        assert await refusal(port, trusting, "localhost") == causes.WRONG_HOSTNAME


async def test_new_certificates_leave_open_connections_alone(certificates: Certificates) -> None:
    async with serving(certificates.serving(certificates.elsewhere, requires_client=False)) as (server, port):
        trusting = Tls(certificates.authority)
        assert "another address" in await refusal(port, trusting)
        server.renew_tls(certificates.serving(requires_client=False))
        async with Http2Channel(f"127.0.0.1:{port}", tls=trusting) as channel:
            call = channel.unary_unary(PATH)
            assert await call(b"before") == b"before"
            server.renew_tls(certificates.serving(certificates.expired, requires_client=False))
            assert "expired" in await refusal(port, trusting)
            assert await call(b"after") == b"after"


async def test_certificates_that_cannot_be_used_are_refused_at_once(certificates: Certificates) -> None:
    good = certificates.serving()
    bad = [
        replace(good, key=certificates.client.key),
        replace(good, certificate=b""),
        replace(good, authorities=b"?"),
    ]
    async with serving(good) as (server, port):
        for tls in bad:
            with pytest.raises(UsageError, match="PEM"):
                server.renew_tls(tls)
            with pytest.raises(UsageError, match="PEM"):
                Http2Server({}, tls=tls)
        assert await called(port, Tls(certificates.authority, *certificates.client))
    with pytest.raises(UsageError, match="PEM"):
        Http2Channel("127.0.0.1:1", tls=Tls(b"?"))


@LOOPS
def test_large_messages_pass_both_ways(new_loop: Any, certificates: Certificates) -> None:
    message = bytes(range(256)) * (LARGEST // 256)

    async def main() -> list[bytes]:
        async with serving(certificates.serving(requires_client=False)) as (_, port):
            target, tls = f"127.0.0.1:{port}", Tls(certificates.authority)
            async with Http2Channel(target, tls=tls, request_bytes_max=LARGEST) as channel:
                call = channel.unary_unary(PATH)
                return await asyncio.gather(call(message), call(b"small"), call(message))

    with asyncio.Runner(loop_factory=new_loop) as runner:
        assert runner.run(main()) == [message, b"small", message]


async def test_a_handshake_ends_in_time(
    certificates: Certificates, monkeypatch: pytest.MonkeyPatch, caplog: pytest.LogCaptureFixture
) -> None:
    monkeypatch.setattr(accepting, "HANDSHAKE_MS_MAX", 50)
    async with serving(certificates.serving()) as (_, port):
        for begun in (b"", b"\x16\3\1\2\0\1"):
            reader, writer = await asyncio.open_connection("127.0.0.1", port)
            writer.write(begun)
            assert await reader.read() == b""
            writer.close()
    assert caplog.records[0].values["why"] == "it has not finished its handshake in time"


async def test_a_hello_that_waits_for_its_turn_is_not_late(
    certificates: Certificates, monkeypatch: pytest.MonkeyPatch
) -> None:
    take_turn = accepting.Acceptor._run_handshakes

    def overdue_turn(acceptor: accepting.Acceptor) -> None:
        for arrival in tuple(acceptor.new_handshakes):
            arrival._on_timeout()
        take_turn(acceptor)

    monkeypatch.setattr(accepting.Acceptor, "_run_handshakes", overdue_turn)
    async with serving(certificates.serving(requires_client=False)) as (_, port):
        assert await called(port, Tls(certificates.authority))


async def test_the_oldest_of_too_many_handshakes_yields(
    certificates: Certificates, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(accepting, "HANDSHAKES_MAX", 2)
    tls = certificates.serving(requires_client=False)
    async with serving(tls) as (_, port), asyncio.timeout(60):
        silent = [await asyncio.open_connection("127.0.0.1", port) for _ in range(2)]
        assert await called(port, Tls(certificates.authority))
        assert await silent[0][0].read() == b""
        for _, writer in silent:
            writer.close()


async def test_grpcio_calls_a_server_with_tls(certificates: Certificates) -> None:
    async def answer(port: int, pair: Pair | None) -> bytes:
        own = (pair.key, pair.certificate) if pair else (None, None)
        credentials = grpc.ssl_channel_credentials(certificates.authority, *own)
        async with grpc.aio.secure_channel(f"127.0.0.1:{port}", credentials) as channel:
            begin: Any = channel.unary_unary(PATH)
            return await begin(b"", timeout=60)

    async with serving(certificates.serving(requires_client=False)) as (_, port):
        assert await answer(port, None) == b"no certificate"
        expected = ssl.PEM_cert_to_DER_cert(certificates.client.certificate.decode())
        assert await answer(port, certificates.client) == expected
        with pytest.raises(grpc.aio.AioRpcError, match="UNAVAILABLE"):
            await answer(port, certificates.strange_client)


async def test_a_channel_with_tls_calls_grpcio(certificates: Certificates) -> None:
    async def behave(request: bytes, context: Any) -> bytes:
        return context.auth_context()["x509_common_name"][0]

    server = grpc.aio.server()
    handler = grpc.unary_unary_rpc_method_handler(behave)
    _, service, method = PATH.split("/")
    server.add_generic_rpc_handlers((grpc.method_handlers_generic_handler(service, {method: handler}),))
    own = [(certificates.server.key, certificates.server.certificate)]
    port = server.add_secure_port(
        "127.0.0.1:0", grpc.ssl_server_credentials(own, certificates.authority, True)
    )
    await server.start()
    try:
        assert await called(port, Tls(certificates.authority, *certificates.client)) == b"signed"
        for pair in ((), certificates.strange_client):
            missed = await refusal(port, Tls(certificates.authority, *pair))
            assert "perhaps it requires a client certificate" in missed
        assert await refusal(port, None) == causes.CLOSED_IMMEDIATELY
    finally:
        await server.stop(None)


@pytest.mark.parametrize(
    ("arguments", "said"),
    [
        (["-alpn", "h2", "-tls1_3"], "ALPN protocol: h2"),
        (["-alpn", "h2", "-tls1_2"], "ALPN protocol: h2"),
        (["-alpn", "http/1.1"], "No ALPN negotiated"),
        (["-alpn", "h2", "-tls1_1", "-cipher", "ALL:@SECLEVEL=0"], "alert protocol version"),
        # CBC, which HTTP/2 prohibits.
        (["-alpn", "h2", "-tls1_2", "-cipher", "ECDHE-ECDSA-AES128-SHA256"], "handshake failure"),
    ],
)
async def test_what_openssl_gets(certificates: Certificates, arguments: list[str], said: str) -> None:
    async with serving(certificates.serving(requires_client=False)) as (_, port):
        trusted = certificates.folder / "authority.crt"
        command = [
            "openssl",
            "s_client",
            "-connect",
            f"127.0.0.1:{port}",
            "-CAfile",
            str(trusted),
            *arguments,
        ]
        output = await said_by(command, b"Q\n")
        assert said in output
        assert "Verification: OK" in output


async def test_a_client_may_renew_its_keys_but_not_without_end(
    certificates: Certificates, monkeypatch: pytest.MonkeyPatch
) -> None:
    # An answer has 27 bytes.
    monkeypatch.setattr("orchestra.aio.rpc.native.tls._CONTROL_OUTPUT_BYTES_MAX", 30)
    pipe = asyncio.subprocess.PIPE
    tls, patient = certificates.serving(requires_client=False), Keepalive(3_600_000, 1, without_calls=False)
    async with serving(tls, keepalive=patient) as (_, port), asyncio.timeout(60):
        command = ["openssl", "s_client", "-connect", f"127.0.0.1:{port}", "-alpn", "h2", "-tls1_3"]
        client = await asyncio.create_subprocess_exec(*command, stdin=pipe, stdout=pipe, stderr=pipe)
        assert client.stdin is not None
        assert client.stderr is not None
        renewed = 0
        client.stdin.write(b"K\n")
        async for line in client.stderr:
            if line == b"KEYUPDATE\n":
                renewed += 1
                client.stdin.write(b"K\n")
        await client.communicate()
        assert renewed > 1


async def test_a_client_cannot_renegotiate(certificates: Certificates) -> None:
    async with serving(certificates.serving(requires_client=False)) as (_, port):
        command = ["openssl", "s_client", "-connect", f"127.0.0.1:{port}", "-alpn", "h2", "-tls1_2"]
        assert "no renegotiation" in await said_by(command, b"R\n")


async def said_by(command: list[str], typed: bytes) -> str:
    pipe = asyncio.subprocess.PIPE
    process = await asyncio.create_subprocess_exec(
        *command, stdin=pipe, stdout=pipe, stderr=asyncio.subprocess.STDOUT
    )
    output, _ = await process.communicate(typed)
    return output.decode(errors="replace")


async def test_an_rpc_server_serves_tls_or_refuses_to_start(
    certificates: Certificates, monkeypatch: pytest.MonkeyPatch
) -> None:
    server = RpcServer(tls=certificates.serving(requires_client=False))
    monkeypatch.setenv(ENGINE_VARIABLE, GRPCIO)
    with pytest.raises(UsageError, match="only the engine http2 serves TLS"):
        await server.start("127.0.0.1:0")
    monkeypatch.setenv(ENGINE_VARIABLE, HTTP2)
    port = await server.start("127.0.0.1:0")
    async with Http2Channel(f"127.0.0.1:{port}", tls=Tls(certificates.authority)) as channel:
        assert await channel.unary_unary("/grpc.health.v1.Health/Check")(b"") == b"\x08\x01"
    assert await refusal(port, None) == causes.CLOSED_IMMEDIATELY
    await server.stop(0)


@LOOPS
def test_a_crowded_server_takes_a_herd_and_carries_large_messages(
    certificates: Certificates, new_loop: Any, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(accepting, "_LARGE_BUFFER_CONNECTIONS_MAX", -1)
    monkeypatch.setattr(accepting, "_HANDSHAKE_BUDGET_SECONDS", 0)
    patient, message = Keepalive(60_000, 60_000, False, 60_000), bytes(range(251)) * 500

    async def echoed(port: int) -> Any:
        tls = Tls(certificates.authority, *certificates.client)
        async with Http2Channel(f"127.0.0.1:{port}", tls=tls, keepalive=patient) as channel:
            return await channel.unary_unary(PATH)(message, timeout=60)

    async def herd() -> None:
        async with serving(certificates.serving(), keepalive=patient) as (server, port):
            assert await asyncio.gather(*(echoed(port) for _ in range(24))) == [message] * 24
            assert server.accepted == 24

    with asyncio.Runner(loop_factory=new_loop) as runner:
        runner.run(herd())
