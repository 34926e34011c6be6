"""Pulls through a SOCKS 5 proxy."""

import asyncio
import contextlib
import ssl

import pytest

from orchestra.aio.rpc.contract import Tls
from orchestra.hosts.local.addresses import free_port
from orchestra.images.distribution.client import RegistryClient
from orchestra.images.distribution.endpoints import RegistryEndpoint
from orchestra.images.distribution.errors import RegistryError
from orchestra.images.oci.manifests import parse_descriptor
from orchestra.security.pki.certificates import authority_certificate, issue_certificate
from orchestra.security.pki.keys import new_key, public_key_of
from tests.faulty_registry import FaultyRegistry
from tests.integration.pulling.node import BASE


@contextlib.asynccontextmanager
async def socks_proxy(registry, asked):
    """Yields the address of a proxy for the user ali that leads every name to the registry. Source: RFC 1928."""

    async def relay(reader, writer):
        with contextlib.closing(writer), contextlib.suppress(ConnectionError):
            while data := await reader.read(1 << 16):
                writer.write(data)

    async def serve(reader, writer):
        async def counted(skipped):
            return await reader.readexactly((await reader.readexactly(skipped + 1))[-1])

        with contextlib.closing(writer):
            if 2 not in await counted(1):
                return writer.write(b"\5\xff")
            writer.write(b"\5\2")
            if (await counted(1), await counted(0)) != (b"ali", b"se@same"):
                return writer.write(b"\1\1")
            writer.write(b"\1\0")
            asked.append(((await counted(4)).decode(), int.from_bytes(await reader.readexactly(2))))
            answers, requests = await asyncio.open_connection(*registry.address.split(":"))
            writer.write(b"\5\0\0\1" + bytes(6))
            return await asyncio.gather(relay(reader, requests), relay(answers, writer))

    tasks = []
    async with await asyncio.start_server(
        lambda *ends: tasks.append(asyncio.create_task(serve(*ends))), "127.0.0.1"
    ) as server:
        yield f"127.0.0.1:{server.sockets[0].getsockname()[1]}"
        await asyncio.gather(*tasks)


@pytest.fixture(autouse=True)
def _no_exceptions(monkeypatch):
    monkeypatch.setenv("NO_PROXY", "other.test")


@pytest.mark.parametrize("scheme", ["socks5", "socks5h"])
async def test_the_proxy_looks_up_the_name_and_tls_reaches_the_registry(tmp_path, monkeypatch, scheme):
    signer, key, asked = new_key(), new_key(), []
    (tmp_path / "own").write_bytes(
        issue_certificate("registry", public_key_of(key), signer, ["r.test"]) + key
    )
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    context.load_cert_chain(tmp_path / "own")
    tls = Tls(authority_certificate(public_key_of(signer), signer))
    async with FaultyRegistry().serving(tls=context) as registry, socks_proxy(registry, asked) as proxy:
        blob = parse_descriptor(registry.add("", BASE))
        monkeypatch.setenv("HTTPS_PROXY", f"{scheme}://ali:se%40same@{proxy}")
        async with RegistryClient([RegistryEndpoint("https://r.test/v2", tls=tls)]) as client:
            assert await client.read_blob("a", blob) == BASE
        async with RegistryClient([RegistryEndpoint("https://impostor.test/v2", tls=tls)]) as client:
            with pytest.raises(
                RegistryError, match=f"impostor.test:443 through the proxy {proxy}: .*certificate"
            ):
                await client.manifest("a", "1")
    assert asked == [("r.test", 443), ("impostor.test", 443)]


@pytest.mark.parametrize(
    ("url", "why"),
    [
        (
            "socks5://ali:barley@{}",
            "r.test:80 through the proxy .*: Username and password authentication failure",
        ),
        ("socks5://{}", "r.test:80 through the proxy .*: No acceptable authentication methods"),
        (
            "socks5://ali:barley@127.0.0.1:{1}",
            r"cannot connect to the proxy 127.0.0.1:\d+: Connection refused",
        ),
        ("socks4://ali:barley@{}", "HTTP_PROXY names no proxy"),
    ],
)
async def test_a_failure_names_the_proxy_and_not_its_password(registry, monkeypatch, url, why):
    async with (
        socks_proxy(registry, []) as proxy,
        RegistryClient([RegistryEndpoint("http://r.test/v2")]) as client,
    ):
        monkeypatch.setenv("HTTP_PROXY", url.format(proxy, free_port()))
        with pytest.raises(RegistryError, match=why) as raised:
            await client.manifest("a", "1")
    assert "barley" not in str(raised.value)
