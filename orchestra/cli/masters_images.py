"""Opens the cluster registry, and lists and removes its images for `orchestra image --masters`.

A reference to such an image does not begin with a registry's host name: it is just REPOSITORY:TAG or
REPOSITORY@DIGEST.
"""

from collections.abc import Sequence
from dataclasses import replace
from typing import NamedTuple

from orchestra.aio.rpc.channel import check_address
from orchestra.base.errors import UsageError
from orchestra.cli.session import Session
from orchestra.client.credentials import Credentials
from orchestra.images.distribution.client import RegistryClient
from orchestra.images.distribution.endpoints import master_endpoint
from orchestra.images.distribution.errors import RegistryError
from orchestra.images.oci.manifests import Manifest
from orchestra.images.oci.references import Reference


class Tag(NamedTuple):
    """A tag in the cluster registry. Its size is that of its blobs, for all platforms."""

    name: str
    digest: str
    size_bytes: int


def masters_registry(session: Session, up_server: str = "") -> RegistryClient:
    """Returns a client for the cluster registry, with the session's server addresses and credentials.

    If `up_server` is set, the client uses those comma-separated addresses instead, without credentials.
    """
    credentials = Credentials() if up_server else session.credentials
    addresses = [
        check_address(each.strip())
        for each in (up_server or session.settings.server).split(",")
        if each.strip()
    ]
    # Each request calls `metadata`, because the token of `orchestra login` may expire during a push.
    endpoints = [master_endpoint(each, credentials.tls(each)) for each in addresses]
    return RegistryClient([replace(each, current_headers=credentials.metadata) for each in endpoints])


async def list_tags(session: Session) -> list[Tag]:
    """Lists the tags of all repositories. Raises: RegistryError, FormatError."""
    async with masters_registry(session) as registry:
        repositories = await registry.repositories()
        tags = await session.gather(map(registry.tags, repositories))
        found = await session.gather(
            _fetch_tag(registry, repository, tag)
            for repository, repository_tags in zip(repositories, tags, strict=True)
            for tag in repository_tags
        )
    return sorted(filter(None, found))


async def _fetch_tag(registry: RegistryClient, repository: str, tag: str) -> Tag | None:
    """Fetches a tag's digest and size. Returns None if the tag has been removed meanwhile."""
    digest = ""
    sizes = {}
    # The manifests to fetch. If the tag names a multi-platform index, the loop appends the digests of the
    # manifests in it.
    tags_or_digests = [tag]
    for tag_or_digest in tags_or_digests:
        try:
            fetched = await registry.manifest(repository, tag_or_digest)
        except RegistryError as error:
            if error.status != 404:
                raise
            continue
        digest = digest or fetched.digest
        manifest_or_index = fetched.parsed
        if isinstance(manifest_or_index, Manifest):
            blobs = (manifest_or_index.config, *manifest_or_index.layers)
            sizes.update({each.digest: each.size for each in blobs})
        elif tag_or_digest == tag:
            tags_or_digests += [each.digest for each in manifest_or_index.manifests]
    return Tag(f"{repository}:{tag}", digest, sum(sizes.values())) if digest else None


async def remove_all(session: Session, references: Sequence[Reference]) -> list[str]:
    """Removes each tag, or for a digest the image with all its tags. Returns a line for each failure."""
    failures = []
    async with masters_registry(session) as registry:
        for each in references:
            if each.host:
                raise UsageError(f"{each} is an image of {each.host}: those of the masters name no host")
        for each in references:
            try:
                await registry.delete_manifest(each.repository, each.version)
            except RegistryError as error:
                absent = f"the masters do not have {each}: see orchestra image ls --masters"
                failures.append(f"error: {absent if error.status == 404 else error}")
            else:
                session.print_line(f"masters: {each} removed")
    return failures
