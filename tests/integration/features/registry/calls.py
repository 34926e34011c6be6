"""Plain requests to a master's registry, and small images."""

import json
from typing import NamedTuple

import aiohttp

from orchestra.aio.rpc.native.channel import Http2Channel
from orchestra.client.credentials import NO_CREDENTIALS
from orchestra.images.distribution.client import RegistryClient
from orchestra.images.distribution.endpoints import master_endpoint
from orchestra.images.oci.digests import digest_of
from orchestra.images.oci.media_types import OCI_CONFIG, OCI_MANIFEST


class Answer(NamedTuple):
    status: int
    body: bytes
    headers: dict


async def ask(address, method, path, data=None, **headers):
    """Asks at the master's local socket, if it has one."""
    url = f"http://{address}/v2/{path.removeprefix('/v2/')}"
    async with Http2Channel(address) as channel:
        await channel.connected()
    connector = (
        aiohttp.UnixConnector(channel.local_socket) if channel.local_socket else aiohttp.TCPConnector()
    )
    async with (
        connector,
        aiohttp.request(method, url, data=data, headers=headers, connector=connector) as response,
    ):
        return Answer(response.status, await response.read(), response.headers)


def manifest_of(blob, **more):
    config = {"mediaType": OCI_CONFIG, "digest": digest_of(blob), "size": len(blob)}
    return json.dumps({"schemaVersion": 2, "config": config, "layers": [], **more}).encode()


def _registry(address, credentials):
    return RegistryClient([master_endpoint(address, credentials.tls(address), credentials.metadata())])


async def push(address, name, blob, credentials=NO_CREDENTIALS):
    """An image of one blob. Returns its digest."""
    repository, tag = name.split(":")
    async with _registry(address, credentials) as registry:
        await registry.put_blob(repository, digest_of(blob), blob)
        return await registry.put_manifest(repository, tag, manifest_of(blob), OCI_MANIFEST)


async def pull(address, name, credentials=NO_CREDENTIALS):
    """That blob."""
    repository, version = name.split(":", 1)
    async with _registry(address, credentials) as registry:
        return await registry.read_blob(
            repository, (await registry.manifest(repository, version)).parsed.config
        )
