"""Represents an image while it is built or copied: its manifests, and where to get each of its blobs."""

import json
from collections.abc import Awaitable, Callable, Mapping, Sequence
from pathlib import Path
from typing import Any, Final, NamedTuple

from orchestra.base.errors import OrchestraError
from orchestra.images.oci import media_types
from orchestra.images.oci.digests import digest_of
from orchestra.images.oci.documents import load_object
from orchestra.images.oci.errors import FormatError
from orchestra.images.oci.manifests import (
    DESCRIPTORS_MAX,
    MANIFEST_BYTES_MAX,
    Descriptor,
    Index,
    Manifest,
    parse_manifest,
)
from orchestra.images.oci.targets import NodeTarget

# How deeply indexes may be nested.
_DEPTH_MAX: Final = 4
# The bytes of a blob, its file, or a function that makes or fetches the file. The function is called only if
# the blob is needed, for example because the target registry lacks it.
BlobContents = bytes | Path | Callable[[], Awaitable[Path]]


class BuildError(OrchestraError):
    """An image cannot be built from the user's input."""


class Blob(NamedTuple):
    """A layer or a config."""

    descriptor: Descriptor
    contents: BlobContents

    async def get(self) -> bytes | Path:
        """Returns the contents, after making or fetching them if needed. Raises: OrchestraError, OSError."""
        return await self.contents() if callable(self.contents) else self.contents


class ImageTree(NamedTuple):
    """A manifest with its blobs, or an index with its images."""

    descriptor: Descriptor
    # The exact bytes of the manifest or the index.
    data: bytes
    # For a manifest: its config, followed by its layers.
    blobs: Sequence[Blob] = ()
    # For an index: the images that it lists.
    images: Sequence["ImageTree"] = ()

    def all_images(self) -> list["ImageTree"]:
        """Returns this image and all below it, each after the images that it points to."""
        return [*(each for image in self.images for each in image.all_images()), self]

    def all_blobs(self) -> list[Blob]:
        """Returns the blobs of this image and of all below it, without duplicates."""
        found = {blob.descriptor.digest: blob for image in self.all_images() for blob in image.blobs}
        return list(found.values())

    def with_target(self, target: NodeTarget | None) -> "ImageTree":
        """Returns the image with a descriptor that states `target` as its requirements.

        The descriptor gets the target's platform, and annotations that name its Python and C library.
        """
        platform = target.platform if target else None
        annotations = target.to_labels() if target else {}
        descriptor = self.descriptor._replace(platform=platform, annotations=annotations)
        return self._replace(descriptor=descriptor)

    def image_for_node(self, node: NodeTarget) -> "ImageTree":
        """Returns the image of this index that a node would run; a manifest returns itself.

        Raises: FormatError.
        """
        if not self.images:
            return self
        index = Index(media_type="", manifests=tuple(each.descriptor for each in self.images))
        # The platform of the node's kernel may be amd64 although the node's programs are 386.
        entry = index.choose(platform=node.kernel, node=node)
        return next(each for each in self.images if each.descriptor == entry).image_for_node(node)

    async def config(self) -> dict[str, Any]:
        """Returns the config of an image that is no index. Raises: OrchestraError, OSError."""
        blob = self.blobs[0]
        if blob.descriptor.media_type not in media_types.CONFIGS or blob.descriptor.size > MANIFEST_BYTES_MAX:
            raise FormatError("it is not a container image")
        data = await blob.get()
        config_json = data if isinstance(data, bytes) else data.read_bytes()
        return load_object(config_json, what="its config", bytes_max=MANIFEST_BYTES_MAX)


def canonical_json(document: object) -> bytes:
    """Encodes a document as canonical JSON, so that equal documents have the same digest."""
    return json.dumps(document, sort_keys=True, separators=(",", ":")).encode()


def descriptor_of(media_type: str, data: bytes) -> Descriptor:
    """Returns a descriptor that points to these bytes."""
    return Descriptor(media_type, digest_of(data), len(data))


def image_of(config: bytes, layers: Sequence[Blob]) -> ImageTree:
    """Returns the image made of a config and its layers, which are given lowest first."""
    config_blob = Blob(descriptor_of(media_types.OCI_CONFIG, config), config)
    parts = {
        "config": config_blob.descriptor.document(),
        "layers": [each.descriptor.document() for each in layers],
    }
    return _image(media_types.OCI_MANIFEST, parts)._replace(blobs=[config_blob, *layers])


def index_of(images: Sequence[ImageTree], annotations: Mapping[str, str] | None = None) -> ImageTree:
    """Returns an index of images, whose descriptors name their platforms."""
    parts = {"manifests": [each.descriptor.document() for each in images]}
    optional_parts = {"annotations": dict(annotations)} if annotations else {}
    return _image(media_types.OCI_INDEX, parts | optional_parts)._replace(images=images)


def _image(media_type: str, parts: Mapping[str, object]) -> ImageTree:
    data = canonical_json({"schemaVersion": 2, "mediaType": media_type, **parts})
    return ImageTree(descriptor_of(media_type, data), data)


async def load_tree(
    root: Descriptor,
    manifest: Callable[[Descriptor], Awaitable[bytes | None]],
    blob: Callable[[Descriptor], BlobContents | None],
) -> ImageTree | None:
    """Builds an ImageTree by following a manifest or an index to everything that it points to.

    `manifest` and `blob` look a descriptor up, and return None if it is absent. Incomplete images are dropped
    from an index, because `docker save` lists the images of other platforms without their contents. The
    result is None if no image is complete.

    Raises: OrchestraError.
    """
    count = 0

    async def follow(descriptor: Descriptor, depth: int) -> ImageTree | None:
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
            return ImageTree(descriptor, data, blobs) if len(blobs) == len(parts) else None
        images = [image for each in parsed.manifests if (image := await follow(each, depth + 1))]
        if not images:
            return None
        return (
            ImageTree(descriptor, data, (), images)
            if len(images) == len(parsed.manifests)
            else index_of(images)
        )

    return await follow(root, 0)
