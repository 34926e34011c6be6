"""What a node serves to other nodes."""

import asyncio
import contextlib
from dataclasses import replace

import pytest

from orchestra.aio.rpc.contract import Tls
from orchestra.aio.rpc.native.certificates import server_context
from orchestra.images.distribution.client import download
from orchestra.images.distribution.errors import RegistryError
from orchestra.images.distribution.session import RegistrySession
from orchestra.images.oci.digests import digest_of
from orchestra.images.oci.manifests import Descriptor
from orchestra.security.pki.certificates import authority_certificate, issue_certificate, issue_serving
from orchestra.security.pki.keys import new_key, public_key_of
from orchestra_agent.images.blob_server import CONNECTIONS_MAX, BlobServer
from orchestra_agent.images.puller.layers import peer_endpoint

DATA = bytes(range(251)) * 4000
DIGEST = digest_of(DATA)


def serving(folder, tls=None):
    (folder / DIGEST.removeprefix("sha256:")).write_bytes(DATA)

    async def context():
        if tls is None:
            return None
        made = server_context(tls)
        made.set_alpn_protocols(["http/1.1"])
        return made

    return contextlib.closing(BlobServer(folder, "127.0.0.1", context))


async def fetch(server, path=DIGEST, offset=0, tls=None, secret=""):
    url = f"{'https' if tls else 'http'}://127.0.0.1:{server.port}/{secret or server.secret}"
    session = RegistrySession(peer_endpoint(url, tls))
    try:
        chunks = download(session, session.url(path), "", Descriptor("", DIGEST, len(DATA)), offset)
        return b"".join([each async for each in chunks])
    finally:
        await session.close()


def node_of(signer):
    key, authority = new_key(), authority_certificate(public_key_of(signer), signer)
    return Tls(authority, issue_certificate("node", public_key_of(key), signer), key, server_name="cluster")


def server_of(signer, address="127.0.0.1", issuer=None):
    node = node_of(signer)
    certificate = issue_serving("node", public_key_of(node.key), issuer or signer, [address], 2**33)
    return Tls(node.authorities, certificate, node.key)


async def test_a_blob_and_its_rest(tmp_path):
    with serving(tmp_path) as server:
        for offset in range(2 * CONNECTIONS_MAX):
            assert await fetch(server, offset=offset) == DATA[offset:]


@pytest.mark.parametrize(
    ("wrong", "status"),
    [
        ({"secret": "0" * 32}, 403),
        ({"path": "sha256:.."}, 403),
        ({"path": digest_of(b"")}, 404),
        ({"offset": len(DATA)}, 416),
    ],
)
async def test_refusals(tmp_path, wrong, status):
    with serving(tmp_path) as server, pytest.raises(RegistryError) as raised:
        await fetch(server, **wrong)
    assert raised.value.status == status


async def test_with_tls_it_takes_only_certificates_of_the_cluster(tmp_path):
    signer = new_key()
    with serving(tmp_path, server_of(signer)) as server:
        assert await fetch(server, offset=7, tls=node_of(signer)) == DATA[7:]
        authorities = node_of(signer).authorities
        for stranger in (None, Tls(authorities), replace(node_of(new_key()), authorities=authorities)):
            with pytest.raises(RegistryError):
                await fetch(server, tls=stranger)


async def test_the_secret_goes_only_to_a_peer_that_proves_its_address(tmp_path):
    signer = new_key()
    # An agent of 0.7.0 serves with its client certificate.
    for peer in (server_of(signer, "127.0.0.2"), server_of(signer, issuer=new_key()), node_of(signer)):
        with serving(tmp_path, peer) as server, pytest.raises(RegistryError, match="cannot connect"):
            await fetch(server, tls=node_of(signer))
    with pytest.raises(RegistryError, match="TLS"):
        peer_endpoint("http://127.0.0.1:1/secret", node_of(signer))


async def test_connections_are_bounded_and_end_with_the_server(tmp_path):
    with serving(tmp_path) as server:
        silent = [await asyncio.open_connection("127.0.0.1", server.port) for _ in range(CONNECTIONS_MAX)]
        with pytest.raises(RegistryError):
            await fetch(server)
    for reader, writer in silent:
        assert await reader.read() == b""
        writer.close()
