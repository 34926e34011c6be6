"""An image on its way: its manifests, and where its blobs are."""

import json
from collections.abc import Awaitable, Callable, Mapping, Sequence
from pathlib import Path
from typing import Final, NamedTuple

from orchestra.base.errors import OrchestraError
from orchestra.images.oci import media_types
from orchestra.images.oci.digests import digest_of
from orchestra.images.oci.manifests import DESCRIPTORS_MAX, Descriptor, Manifest, parse_manifest

_DEPTH_MAX: Final = 4
# A function makes or fetches the file, and is called only if the receiver lacks the blob.
Contents = bytes | Path | Callable[[], Awaitable[Path]]


class BuildError(OrchestraError):
    """No image can be made of what the user has named."""


class Blob(NamedTuple):
    """A layer or a config."""

    descriptor: Descriptor
    contents: Contents

    async def get(self) -> bytes | Path:
        """Raises: OrchestraError, OSError."""
        return await self.contents() if callable(self.contents) else self.contents


class Image(NamedTuple):
    """A manifest with its blobs, the config first, or an index with its images."""

    descriptor: Descriptor
    data: bytes
    blobs: Sequence[Blob] = ()
    images: Sequence["Image"] = ()

    def all_images(self) -> list["Image"]:
        """Each comes after those that it points to."""
        return [*(each for image in self.images for each in image.all_images()), self]

    def all_blobs(self) -> list[Blob]:
        """Each once."""
        found = {blob.descriptor.digest: blob for image in self.all_images() for blob in image.blobs}
        return list(found.values())


def encoded(document: object) -> bytes:
    """The same document has the same bytes."""
    return json.dumps(document, sort_keys=True, separators=(",", ":")).encode()


def described(media_type: str, data: bytes) -> Descriptor:
    """Points to these bytes."""
    return Descriptor(media_type, digest_of(data), len(data))


def image_of(config: bytes, layers: Sequence[Blob]) -> Image:
    """layers: the lowest first."""
    own = Blob(described(media_types.OCI_CONFIG, config), config)
    parts = {"config": own.descriptor.document(), "layers": [each.descriptor.document() for each in layers]}
    return _image(media_types.OCI_MANIFEST, parts)._replace(blobs=[own, *layers])


def index_of(images: Sequence[Image]) -> Image:
    """images: their descriptors name their platforms."""
    parts = {"manifests": [each.descriptor.document() for each in images]}
    return _image(media_types.OCI_INDEX, parts)._replace(images=images)


def _image(media_type: str, parts: Mapping[str, object]) -> Image:
    data = encoded({"schemaVersion": 2, "mediaType": media_type, **parts})
    return Image(described(media_type, data), data)


async def collect(
    root: Descriptor,
    manifest: Callable[[Descriptor], Awaitable[bytes | None]],
    blob: Callable[[Descriptor], Contents | None],
) -> Image | None:
    """Follows a manifest or an index. The functions answer None for what is absent.

    An index loses its incomplete images, as `docker save` leaves those of other platforms. None if nothing
    is complete. Raises: OrchestraError.
    """
    count = 0

    async def follow(descriptor: Descriptor, depth: int) -> Image | None:
        nonlocal count
        count += 1
        if depth > _DEPTH_MAX or count > DESCRIPTORS_MAX:
            raise BuildError("the image has too many manifests, or its indexes are nested too deeply")
        if (data := await manifest(descriptor)) is None:
            return None
        parsed = parse_manifest(data, descriptor.media_type)
        if isinstance(parsed, Manifest):
            parts = (parsed.config, *parsed.layers)
            blobs = [Blob(each, found) for each in parts if (found := blob(each)) is not None]
            return Image(descriptor, data, blobs) if len(blobs) == len(parts) else None
        images = [image for each in parsed.manifests if (image := await follow(each, depth + 1))]
        if not images:
            return None
        return (
            Image(descriptor, data, (), images) if len(images) == len(parsed.manifests) else index_of(images)
        )

    return await follow(root, 0)
