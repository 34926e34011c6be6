"""Uploads an image to a registry, and looks one up in a registry."""

import asyncio
from collections.abc import Sequence
from contextlib import aclosing
from functools import partial
from pathlib import Path
from typing import Final, NamedTuple

from orchestra.images.distribution.client import RegistryClient
from orchestra.images.distribution.errors import RegistryError
from orchestra.images.oci.digests import Digester
from orchestra.images.oci.errors import FormatError
from orchestra.images.oci.manifests import Descriptor, Index
from orchestra.images.oci.platforms import Platform
from orchestra.images.oci.references import Reference
from orchestra.images.trees import BuildError, ImageTree, load_tree
from orchestra.images.workspace import BuildWorkspace

# How many blobs are uploaded concurrently.
_UPLOADS_MAX: Final = 4


class UploadSizes(NamedTuple):
    """How much of an image had to be uploaded."""

    # The bytes of the blobs that were uploaded.
    size: int
    # The bytes of all its blobs.
    total: int


async def send(image: ImageTree, registry: RegistryClient, name: Reference) -> UploadSizes:
    """Uploads the parts of an image that the repository lacks, and sets the tag last.

    Raises: OrchestraError, OSError.
    """
    blobs = image.all_blobs()
    waiting = iter(blobs)
    sizes = []

    async def lacks(digest: str) -> bool:
        try:
            return not await registry.has_blob(name.repository, digest)
        except RegistryError as error:
            if error.status not in (401, 403):
                raise
            # A response to HEAD has no body that explains the denial. Try the upload, to get an explanation.
            return True

    async def upload() -> None:
        for blob in waiting:
            if await lacks(blob.descriptor.digest):
                await registry.put_blob(name.repository, blob.descriptor.digest, await blob.get())
                sizes.append(blob.descriptor.size)

    try:
        async with asyncio.TaskGroup() as group:
            for _ in range(_UPLOADS_MAX):
                group.create_task(upload())
    except ExceptionGroup as errors:
        raise errors.exceptions[0] from None
    for each in image.all_images():
        version = name.tag if each is image and name.tag else each.descriptor.digest
        await registry.put_manifest(name.repository, version, each.data, each.descriptor.media_type)
    return UploadSizes(sum(sizes), sum(each.descriptor.size for each in blobs))


async def find(
    registry: RegistryClient,
    repository: str,
    version: str,
    platforms: Sequence[Platform],
    workspace: BuildWorkspace,
    *,
    may_lack: bool = False,
) -> ImageTree:
    """Looks an image up in a registry, for the given platforms or, if there are none, for all.

    `version` is a tag or a digest. If it names an index, that must have an image for each of `platforms`, or
    with `may_lack` for at least one. The blobs are downloaded on demand into the scratch folder of
    `workspace`, so the registry client has to stay open while the image is used.

    Raises: OrchestraError.
    """
    root = await registry.manifest(repository, version)
    unwanted = set()
    if platforms and isinstance(root.parsed, Index):
        chosen = []
        errors = []
        for platform in platforms:
            try:
                best_manifest = root.parsed.choose(platform)
                chosen.append(best_manifest.platform)
            except FormatError as error:
                errors.append(error)
        if errors and not (may_lack and chosen):
            raise errors[0]
        # Keep all manifests of a chosen platform: an index may have one image for each Python version of the
        # nodes.
        kept = {each.digest for each in root.parsed.manifests if each.platform in chosen}
        unwanted = {each.digest for each in root.parsed.manifests} - kept

    async def manifest(wanted: Descriptor) -> bytes | None:
        if wanted.digest == root.digest:
            return root.data
        return (
            None if wanted.digest in unwanted else (await registry.manifest(repository, wanted.digest)).data
        )

    async def download(blob: Descriptor) -> Path:
        workspace.check_free_space(blob.size)
        path = workspace.new_path()
        digester = Digester(like=blob.digest)  # Uses the same hash algorithm.
        with path.open("wb") as file:
            async with aclosing(registry.blob(repository, blob)) as chunks:
                async for chunk in chunks:
                    digester.update(chunk)
                    file.write(chunk)
        if digester.digest() != blob.digest:
            raise BuildError(f"a blob of {repository} does not match its digest {blob.digest}")
        return path

    top = Descriptor(root.parsed.media_type, root.digest, len(root.data))
    if (image := await load_tree(top, manifest, lambda blob: partial(download, blob))) is None:
        raise BuildError(f"the index of {repository} lists no image")
    return image
