"""Implements `orchestra image save` and `image load`, which carry images to clusters without internet access.

`save` writes images into a tar archive, and `load` pushes the images of such an archive to the masters'
registry.
"""

import contextlib
import os
from collections.abc import Iterator
from pathlib import Path
from typing import IO, cast

from orchestra.base.errors import OrchestraError, UsageError
from orchestra.base.system.files import file_to_replace
from orchestra.base.system.portability import STANDARD_INPUT_PATH
from orchestra.cli.command import Command
from orchestra.cli.flags import REGISTRIES, Flag
from orchestra.cli.printing.sizes import size_text
from orchestra.cli.session import Session
from orchestra.images.oci.references import parse_reference


async def _save(session: Session) -> int:
    """Writes images from the cluster registry or from other registries to an archive."""
    if not session.arguments or session.options.output in ("", "-"):
        raise UsageError("name images and a file, as in: orchestra image save nginx:1.29 -o images.tar")
    from orchestra.features.registry.commands.registry_access import open_registry_access, parse_platforms
    from orchestra.images.archives import NamedImage, write_archive

    names = list(dict.fromkeys(map(parse_reference, session.arguments)))
    platforms = parse_platforms(session.options.platform)
    path = Path(session.options.output)
    async with open_registry_access(session, print_progress=session.warn) as registries:
        with _open_replacement(file_to_replace(path)) as file:
            images = []
            for name in names:
                # `source` has an empty host if the image was found in the cluster registry.
                source, image = await registries.find(name, platforms)
                # Selecting platforms changes an image's digest, so it no longer matches a NAME@DIGEST.
                if name.digest not in ("", image.descriptor.digest):
                    raise UsageError(
                        f"the digest of {name} covers all of its platforms: leave --platform out"
                    )
                size = size_text(sum(each.descriptor.size for each in image.all_blobs()))
                has_all_platforms = len(image.images) > 1 and not platforms
                note = ", for all platforms (--platform picks some)" if has_all_platforms else ""
                session.print_line(f"{name}: {size} from {source.host or 'the masters'}{note}")
                images.append(NamedImage(str(source), image))
            await write_archive(images, file)
    session.print_line(f"saved; to store it with a cluster's masters: orchestra image load {path}")
    return 0


@contextlib.contextmanager
def _open_replacement(path: Path) -> Iterator[IO[bytes]]:
    """Opens a temporary file that replaces `path` once it is complete. It compresses for .gz and .tgz."""
    import gzip

    temporary = path.with_name(f"{path.name}.{os.getpid()}.part")
    try:
        with temporary.open("xb") as file:
            if path.suffix in (".gz", ".tgz"):
                with gzip.GzipFile("", "wb", compresslevel=1, fileobj=file, mtime=0) as compressed:
                    yield cast(IO[bytes], compressed)
            else:
                yield file
        temporary.replace(path)
    except OSError as error:
        raise OrchestraError(f"cannot write {path}: {error.strerror}") from error
    finally:
        temporary.unlink(missing_ok=True)


async def _load(session: Session) -> int:
    """Pushes the images of an archive to the cluster registry. Images without a name are skipped."""
    file_name = session.single_argument("file")
    from orchestra.features.registry.commands.registry_access import (
        name_in_masters_registry,
        open_registry_access,
    )
    from orchestra.images.archives import read_archive

    async with open_registry_access(session, print_progress=session.warn) as registries:
        found = await read_archive(
            Path(STANDARD_INPUT_PATH if file_name == "-" else file_name), registries.workspace
        )
        named = [(parse_reference(name), image) for name, image in found if name]
        if not named:
            raise OrchestraError(f"{file_name} does not name its image: orchestra push {file_name} NAME:TAG")
        if len(named) < len(found):
            session.warn(
                f"warning: left out, since they have no name: {len(found) - len(named)} of the images"
            )
        for original_name, image in named:
            digest = image.descriptor.digest if original_name.digest else ""
            # A node pulls quay.io/team/web from quay.io, and never from the masters. So the image is stored
            # under a name without a host: quay-io/team/web, or nginx for docker.io/library/nginx.
            name = name_in_masters_registry(original_name)._replace(digest=digest)
            summary = await registries.send(image, name)
            session.print_line(f"{original_name} loaded: {summary}; in manifests write image: {name}")
    return 0


SAVE_COMMAND = Command(
    name="image save",
    summary="Write images from any registry to a file. The command needs a cluster only for images in the "
    "cluster registry.",
    usage="NAME... -o FILE [options]",
    flags=(
        Flag("output", "The archive to write.", short="o"),
        Flag("platform", "The platforms to keep, such as linux/arm64 (default: all).", type="list"),
        REGISTRIES,
    ),
    examples="""
    # For nodes that have no network
    orchestra image save nginx:1.29 redis:7 --platform linux/arm64 -o images.tar
    """,
    run=_save,
)
LOAD_COMMAND = Command(
    name="image load",
    summary="Push the images of a file to the cluster registry.",
    usage="FILE [options]",
    examples="""
    # An archive that `orchestra image save` wrote
    orchestra image load images.tar

    # An image from Docker
    docker save web:2 | orchestra image load -
    """,
    run=_load,
)
