"""Copies the images of an archive into the cache's folder."""

from pathlib import Path

from orchestra.aio.waiting import in_thread
from orchestra.base.errors import OrchestraError
from orchestra.base.log import get_logger
from orchestra.images.archives import NamedImage, read_archive
from orchestra.images.cache.disk import CacheFolder
from orchestra.images.oci import labels, media_types
from orchestra.images.oci.documents import member, string_map
from orchestra.images.oci.references import Reference, parse_reference
from orchestra.images.trees import ImageTree
from orchestra.images.workspace import open_workspace

log = get_logger("images.cache")


async def store_archive(
    folder: CacheFolder, archive: Path, name: Reference | None, scratch: Path | None
) -> dict[Reference, str]:
    """Stores the image `name`, or with None all named images. Returns their digests by qualified name.

    Raises: OrchestraError.
    """
    if not archive.exists():
        raise OrchestraError(f"there is no file or folder {archive}")
    try:
        with open_workspace(log.info, scratch or folder.path) as workspace:
            images = _choose(await read_archive(archive, workspace), archive, name)
            for image_name, image in images.items():
                await _check_has_base(image_name, image)
                for blob in image.all_blobs():
                    await in_thread(folder.add_blob, blob.descriptor, await blob.get())
                for each in image.all_images():
                    await in_thread(folder.add_blob, each.descriptor, each.data)
    except OSError as error:
        raise OrchestraError(f"cannot copy {archive} to {folder.path}: {error.strerror}") from error
    return {each: image.descriptor.digest for each, image in images.items()}


async def _check_has_base(name: Reference, image: ImageTree) -> None:
    """Refuses an image that needs the node's programs, which only images from the masters get."""
    for each in image.all_images():
        if each.blobs and each.blobs[0].descriptor.media_type in media_types.CONFIGS:
            config = member(await each.config(), "config", dict)
            if string_map(config, "Labels").get(labels.BASE) == labels.NODE:
                raise OrchestraError(
                    f"{name} has no base image, so it runs only from the cluster registry: push it under a "
                    "name without a host, or build it with --base or a Dockerfile"
                )


def _choose(found: list[NamedImage], archive: Path, name: Reference | None) -> dict[Reference, ImageTree]:
    named = {parse_reference(each.name).qualified(): each.image for each in found if each.name}
    if name is None:
        if not named:
            raise OrchestraError(f"{archive} does not name its image: give it a name")
        return named
    name = name.qualified()
    if name.digest:
        raise OrchestraError(f"name the image as NAME:TAG, without a digest; got {name}")
    if name in named:
        return {name: named[name]}
    if len({each.image.descriptor.digest for each in found}) > 1:
        raise OrchestraError(f"{archive} has several images, and none is {name}")
    return {name: found[0].image}
