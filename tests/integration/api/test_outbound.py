"""A master's calls to servers that it dials itself. kubernetes/test_aggregation.py has those in pods."""

import asyncio
import gzip
import socket
import ssl
from contextlib import asynccontextmanager

import pytest
from cryptography import x509

from orchestra.api.requests.outbound import pools
from orchestra.api.requests.outbound.pools import IDLE_CONNECTIONS_MAX
from orchestra.apiserver.extension_client import ExtensionServer, FailureCause, RemoteError
from orchestra.pb import admissionregistration, core, discovery, meta
from tests.integration.api_master import serving
from tests.serving_certificates import AUTHORITY, made
from tests.waiting import DEADLINE_SECONDS

ROOT = made("root", None, AUTHORITY)
OWN = made("root", ROOT, hosts=["127.0.0.1", "hook.default.svc"])


def ok(body: bytes = b"{}", headers: str = "", status: int = 200) -> bytes:
    return f"HTTP/1.1 {status} X\r\n{headers}Content-Length: {len(body)}\r\n\r\n".encode() + body


class Hook:
    """A server that sends its `answers` in order, and then the last one. None closes, and b"" says nothing."""

    def __init__(self) -> None:
        self.answers: list[bytes | None] = [ok()]
        self.heads: list[bytes] = []
        self.writers: list[asyncio.StreamWriter] = []
        self.port = 0

    async def serve(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        self.writers.append(writer)
        try:
            while True:
                self.heads.append(head := await reader.readuntil(b"\r\n\r\n"))
                await reader.readexactly(int((head.partition(b"Content-Length: ")[2] or b"0").split()[0]))
                if (answer := self.answers.pop(0) if self.answers[1:] else self.answers[0]) is None:
                    break
                writer.write(answer)
        except (asyncio.IncompleteReadError, OSError):
            pass
        finally:
            writer.transport.abort()


@asynccontextmanager
async def hook_in(folder, own=OWN):
    (path := folder / "hook.pem").write_bytes(own.with_key)
    (tls := ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)).load_cert_chain(path)
    hook = Hook()
    server = await asyncio.start_server(hook.serve, "127.0.0.1", 0, ssl=tls)
    hook.port = server.sockets[0].getsockname()[1]
    try:
        yield hook
    finally:
        server.close()
        for writer in hook.writers:
            writer.transport.abort()
        await asyncio.sleep(0)


@pytest.fixture
async def hook(tmp_path):
    async with hook_in(tmp_path) as hook:
        yield hook


@pytest.fixture
async def objects():
    async with serving() as master:
        yield master.objects


@pytest.fixture
def closed_port():
    with socket.socket() as bound:
        bound.bind(("127.0.0.1", 0))
        yield bound.getsockname()[1]


async def post(objects, port=0, body=b"{}", bundle=ROOT.pem, service_port=443, **limits) -> bytes:
    config = admissionregistration.WebhookClientConfig(caBundle=bundle)
    if port:
        config.url = f"https://127.0.0.1:{port}/a b"
    else:
        config.service.MergeFrom(type(config.service)(namespace="default", name="hook", port=service_port))
    return await objects.guarded(()).remote.post(config, body, **{"seconds": DEADLINE_SECONDS} | limits)


async def failure(objects, *arguments, **options) -> tuple[FailureCause, str]:
    with pytest.raises(RemoteError) as raised:
        await post(objects, *arguments, **options)
    return raised.value.why, str(raised.value)


async def test_calls_share_a_connection_and_survive_its_end(objects, hook):
    hook.answers = [ok(b"1"), ok(gzip.compress(b"2"), "Content-Encoding: gzip\r\n"), None, ok(b"3")]
    assert [await post(objects, hook.port, b"x" * size) for size in (0, 3 << 20)] == [b"1", b"2"]
    assert len(hook.writers) == 1
    assert hook.heads[0].startswith(f"POST /a%20b?timeout={DEADLINE_SECONDS}s HTTP/1.1".encode())
    assert await post(objects, hook.port) == b"3"
    hook.answers = [None]
    assert (await failure(objects, hook.port))[0] is FailureCause.REFUSED
    assert len(hook.writers) == 3


async def test_many_calls_leave_few_connections(objects, hook):
    assert await asyncio.gather(*(post(objects, hook.port) for _ in range(IDLE_CONNECTIONS_MAX + 5))) == [
        b"{}"
    ] * (IDLE_CONNECTIONS_MAX + 5)
    (pool,) = (await objects.remote.transport.pools())._pools.values()
    assert len(pool.idle) == IDLE_CONNECTIONS_MAX


async def test_a_certificate_with_an_explicit_ca_false_is_accepted(objects, tmp_path):
    # The default value is encoded, which strict DER forbids and Go allows.
    explicit = x509.UnrecognizedExtension(x509.BasicConstraints.oid, b"\x30\x03\x01\x01\x00")
    async with hook_in(tmp_path, made("hook", ROOT, explicit, hosts=["127.0.0.1"])) as hook:
        assert await post(objects, hook.port) == b"{}"


async def test_each_bundle_is_checked_again(objects, hook):
    await post(objects, hook.port)
    for bundle, why in (
        (
            made("other", None, AUTHORITY).pem,
            "tls: failed to verify certificate: x509: certificate signed by unknown",
        ),
        (b"", "tls: failed to verify certificate: x509: certificate signed by unknown"),
        (b"text", "unable to load root certificates"),
    ):
        cause, text = await failure(objects, hook.port, bundle=bundle)
        assert cause is FailureCause.CERTIFICATE
        assert text.startswith(
            f'Post "https://127.0.0.1:{hook.port}/a%20b?timeout={DEADLINE_SECONDS}s": {why}'
        )
    assert len(hook.heads) == 1


@pytest.mark.parametrize(
    ("answer", "why"),
    [
        (ok(b"x" * 1001), "more than 1000 bytes"),
        (b"HTTP/1.1 200 OK\r\n\r\n" + b"x" * 1001, "more than 1000 bytes"),
        (ok(gzip.compress(b"x" * 500_000), "Content-Encoding: gzip\r\n"), "more than 1000 bytes"),
        (ok(gzip.compress(b"x")[:-4], "Content-Encoding: gzip\r\n"), "broken off"),
        (b"HTTP/1.1 200 OK\r\n" + b"A: b\r\n" * 100_000, "malformed HTTP response"),
        (b"nonsense\r\n\r\n", "malformed HTTP response"),
        (ok(b"", "Location: /there\r\n", 307), "redirects are not followed"),
        (ok(b"oops\n", status=500), 'an error on the server ("oops") has prevented'),
        (ok(b'{"kind":"Status","message":"not today"}', status=403), "not today"),
    ],
    ids=lambda value: value if isinstance(value, str) else "",
)
async def test_bad_answers(objects, hook, answer, why):
    hook.answers = [answer]
    cause, text = await failure(objects, hook.port, limit=1000)
    assert (cause, len(hook.heads)) == (FailureCause.BAD_ANSWER, 1)
    assert why in text


async def test_more_large_answers_than_are_read_at_once_all_arrive(objects, hook):
    body = bytes(range(256)) * 1200
    hook.answers = [ok(body), ok(gzip.compress(body), "Content-Encoding: gzip\r\n"), ok(body)]
    assert await asyncio.gather(*(post(objects, hook.port) for _ in range(10))) == [body] * 10


async def test_silence_and_refusal(objects, hook, closed_port):
    hook.answers = [b""]
    cause, text = await failure(objects, hook.port, seconds=0.05)
    assert (cause, text.partition("?")[2]) == (FailureCause.TIMEOUT, 'timeout=1s": context deadline exceeded')
    cause, text = await failure(objects, closed_port)
    assert cause is FailureCause.REFUSED
    assert text.endswith(f"dial tcp 127.0.0.1:{closed_port}: connect: connection refused")


async def test_a_watch_is_read_by_lines_of_bounded_length(objects, hook):
    async def lines() -> list[bytes]:
        server = ExtensionServer("127.0.0.1", hook.port, ca_bundle=ROOT.pem)
        return [each async for each in objects.remote.lines(server, "/", (), seconds=DEADLINE_SECONDS)]

    long = b"x" * 1_000_000
    hook.answers = [ok(b"a\n\n" + long + b"\nb\n"), ok(long * 5), ok(status=404)]
    assert await lines() == [b"a", long, b"b"]
    for why in ("a line of the response has more than", "could not find"):
        with pytest.raises(RemoteError, match=why):
            await lines()


async def test_an_external_name(objects, hook):
    spec = core.ServiceSpec(type="ExternalName", externalName="localhost")
    await objects.create(core.Service(metadata=meta.ObjectMeta(namespace="default", name="hook"), spec=spec))
    assert await post(objects, service_port=hook.port) == b"{}"


async def test_ready_endpoints_take_turns(objects, hook, closed_port, tmp_path):
    async def add_slice(port: int, ready: bool) -> None:
        labels = {"kubernetes.io/service-name": "hook"}
        await objects.create(
            discovery.EndpointSlice(
                metadata=meta.ObjectMeta(namespace="default", generateName="hook-", labels=labels),
                addressType="IPv4",
                ports=[discovery.EndpointPort(name="tls", port=port)],
                endpoints=[discovery.Endpoint(addresses=["127.0.0.1"], conditions={"ready": ready})],
            )
        )

    assert (await failure(objects))[1].endswith('service "hook" not found')
    spec = core.ServiceSpec(clusterIP="None", ports=[core.ServicePort(name="tls", port=443)])
    await objects.create(core.Service(metadata=meta.ObjectMeta(namespace="default", name="hook"), spec=spec))
    assert (await failure(objects, service_port=1))[0] is FailureCause.NO_SERVICE
    await add_slice(hook.port, False)
    cause, text = await failure(objects)
    assert (cause, text.partition('": ')[2]) == (
        FailureCause.NO_ENDPOINTS,
        'no endpoints available for service "hook"',
    )
    async with hook_in(tmp_path) as second:
        for port in (closed_port, hook.port, second.port):
            await add_slice(port, True)
        for _ in range(9):
            await post(objects)
        assert min(len(hook.heads), len(second.heads)) >= 3


async def test_a_pod_is_dialled_while_its_agent_is_away_if_its_certificate_is_checked(
    objects, hook, monkeypatch
):
    monkeypatch.setattr(pools, "_DIRECT_SECONDS", DEADLINE_SECONDS)
    named = meta.ObjectMeta(namespace="default", name="hook", labels={"kubernetes.io/service-name": "hook"})
    spec = core.PodSpec(nodeName="n1", containers=[{"name": "a", "image": "a"}])
    await objects.create(core.Pod(metadata=named, spec=spec))
    await objects.create(core.Service(metadata=named, spec={"clusterIP": "None", "ports": [{"port": 443}]}))
    endpoint = discovery.Endpoint(addresses=["127.0.0.1"], targetRef={"kind": "Pod", "name": "hook"})
    await objects.create(
        discovery.EndpointSlice(
            metadata=named, addressType="IPv4", ports=[{"port": hook.port}], endpoints=[endpoint]
        )
    )
    assert await post(objects) == b"{}"
    cause, text = await failure(objects, bundle=made("other", None, AUTHORITY).pem)
    assert (cause, text.endswith("whose agent is not connected")) == (FailureCause.NO_AGENT, True)
    unchecked = ExtensionServer("hook.default.svc", 443, ("default", "hook"), skips_verification=True)
    with pytest.raises(RemoteError, match="whose agent is not connected"):
        await objects.remote.send(unchecked, "GET", "/", seconds=DEADLINE_SECONDS)
    assert len(hook.heads) == 1
