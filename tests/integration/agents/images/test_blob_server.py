"""What a node serves to other nodes."""

import asyncio
import contextlib

import pytest

from orchestra.aio.rpc.contract import Tls
from orchestra.images.distribution.client import download
from orchestra.images.distribution.endpoints import RegistryEndpoint
from orchestra.images.distribution.errors import RegistryError
from orchestra.images.distribution.session import RegistrySession
from orchestra.images.oci.digests import digest_of
from orchestra.images.oci.manifests import Descriptor
from orchestra.security.pki.certificates import authority_certificate, issue_certificate
from orchestra.security.pki.keys import new_key, public_key_of
from orchestra_agent.images.blob_server import CONNECTIONS_MAX, BlobServer

DATA = bytes(range(251)) * 4000
DIGEST = digest_of(DATA)


def serving(folder, tls=None):
    (folder / DIGEST.removeprefix("sha256:")).write_bytes(DATA)
    return contextlib.closing(BlobServer(folder, "127.0.0.1", lambda: tls))


async def fetch(server, path=DIGEST, offset=0, tls=None, secret=""):
    url = f"{'https' if tls else 'http'}://127.0.0.1:{server.port}/{secret or server.secret}"
    session = RegistrySession(RegistryEndpoint(url, tls=tls, verifies=False, in_cluster=True))
    try:
        chunks = download(session, session.url(path), "", Descriptor("", DIGEST, len(DATA)), offset)
        return b"".join([each async for each in chunks])
    finally:
        await session.close()


def node_of(signer):
    key, authority = new_key(), authority_certificate(public_key_of(signer), signer)
    return Tls(authority, issue_certificate("node", public_key_of(key), signer), key, server_name="cluster")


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
    with serving(tmp_path, node_of(signer)) as server:
        assert await fetch(server, offset=7, tls=node_of(signer)) == DATA[7:]
        for stranger in (None, Tls(), node_of(new_key())):
            with pytest.raises(RegistryError):
                await fetch(server, tls=stranger)


async def test_connections_are_bounded_and_end_with_the_server(tmp_path):
    with serving(tmp_path) as server:
        silent = [await asyncio.open_connection("127.0.0.1", server.port) for _ in range(CONNECTIONS_MAX)]
        with pytest.raises(RegistryError):
            await fetch(server)
    for reader, writer in silent:
        assert await reader.read() == b""
        writer.close()
