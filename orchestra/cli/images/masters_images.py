"""Lists and removes what the masters' registry holds."""

from collections.abc import Sequence
from typing import NamedTuple

from orchestra.aio.rpc.channel import check_address
from orchestra.base.errors import UsageError
from orchestra.cli.session import Session
from orchestra.client.credentials import Credentials
from orchestra.images.distribution.client import Registry
from orchestra.images.distribution.endpoints import master_endpoint
from orchestra.images.distribution.errors import RegistryError
from orchestra.images.oci.manifests import Manifest
from orchestra.images.oci.references import Reference


class Tag(NamedTuple):
    """A tag in the masters' registry. Its size is that of its blobs, for all platforms."""

    name: str
    digest: str
    size_bytes: int


def masters_registry(session: Session, own_server: str = "") -> Registry:
    """Returns the masters' registry, reached with the command's server and credentials.

    `own_server` names the masters of `up` instead, which need no credentials.
    """
    credentials = Credentials() if own_server else session.credentials
    addresses = [
        check_address(each.strip())
        for each in (own_server or session.settings.server).split(",")
        if each.strip()
    ]
    return Registry(
        [master_endpoint(each, credentials.tls(each), credentials.metadata()) for each in addresses]
    )


async def list_tags(session: Session) -> list[Tag]:
    """Lists the tags of all repositories. It raises RegistryError or FormatError."""
    async with masters_registry(session) as registry:
        repositories = await registry.repositories()
        tags = await session.gather(map(registry.tags, repositories))
        found = await session.gather(
            _tag(registry, repository, tag)
            for repository, own in zip(repositories, tags, strict=True)
            for tag in own
        )
    return sorted(filter(None, found))


async def _tag(registry: Registry, repository: str, tag: str) -> Tag | None:
    """None if it was removed meanwhile."""
    digest = ""
    sizes = {}
    versions = [tag]
    for version in versions:
        try:
            fetched = await registry.manifest(repository, version)
        except RegistryError as error:
            if error.status != 404:
                raise
            continue
        digest = digest or fetched.digest
        found = fetched.parsed
        if isinstance(found, Manifest):
            sizes.update({each.digest: each.size for each in (found.config, *found.layers)})
        elif version == tag:
            versions += [each.digest for each in found.manifests]
    return Tag(f"{repository}:{tag}", digest, sum(sizes.values())) if digest else None


async def remove_all(session: Session, references: Sequence[Reference]) -> list[str]:
    """Removes tags, and by its digest an image with all its tags. Returns a line for each failure."""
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
                session.say(f"masters: {each} removed")
    return failures
