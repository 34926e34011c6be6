"""`orchestra image save` and `load` carry images in a file to clusters that have no internet."""

import contextlib
import os
from collections.abc import Iterator
from pathlib import Path
from typing import IO, cast

from orchestra.base.errors import OrchestraError, UsageError
from orchestra.base.system.files import file_to_replace
from orchestra.base.system.portability import STANDARD_INPUT
from orchestra.cli.command import Command
from orchestra.cli.flags import REGISTRIES, Flag
from orchestra.cli.printing.sizes import size_text
from orchestra.cli.session import Session
from orchestra.images.oci.references import parse_reference


async def save(session: Session) -> int:
    """Writes images to an archive."""
    if not session.words or session.options.output in ("", "-"):
        raise UsageError("name images and a file, as in: orchestra image save nginx:1.29 -o images.tar")
    from orchestra.cli.images.shipping import platforms_of, shipping
    from orchestra.images.building.archives import Named, write_archive

    names = list(dict.fromkeys(map(parse_reference, session.words)))
    platforms = platforms_of(session.options.platform)
    path = Path(session.options.output)
    async with shipping(session, session.warn) as ship:
        with _replacing(file_to_replace(path)) as file:
            images = []
            for name in names:
                found, image = await ship.find(name, platforms)
                if name.digest not in ("", image.descriptor.digest):
                    raise UsageError(
                        f"the digest of {name} covers all of its platforms: leave --platform out"
                    )
                size = size_text(sum(each.descriptor.size for each in image.all_blobs()))
                several = ", for all platforms (--platform picks some)" * (
                    len(image.images) > 1 and not platforms
                )
                session.say(f"{name}: {size} from {found.host or 'the masters'}{several}")
                images.append(Named(str(found), image))
            await write_archive(images, file)
    session.say(f"saved; to store it with a cluster's masters: orchestra image load {path}")
    return 0


@contextlib.contextmanager
def _replacing(path: Path) -> Iterator[IO[bytes]]:
    """Opens a temporary file that replaces `path` once it is complete. It compresses for .gz and .tgz."""
    import gzip

    unfinished = path.with_name(f"{path.name}.{os.getpid()}.part")
    try:
        with unfinished.open("xb") as file:
            if path.suffix in (".gz", ".tgz"):
                with gzip.GzipFile("", "wb", 1, file, mtime=0) as packed:
                    yield cast(IO[bytes], packed)
            else:
                yield file
        unfinished.replace(path)
    except OSError as error:
        raise OrchestraError(f"cannot write {path}: {error.strerror}") from error
    finally:
        unfinished.unlink(missing_ok=True)


async def load(session: Session) -> int:
    """Stores the images of an archive with the masters."""
    word = session.one_word("file")
    from orchestra.cli.images.shipping import name_with_masters, shipping
    from orchestra.images.building.archives import read_archive

    async with shipping(session, session.warn) as ship:
        found = await read_archive(Path(STANDARD_INPUT if word == "-" else word), ship.place)
        named = [(parse_reference(name), image) for name, image in found if name]
        if not named:
            raise OrchestraError(f"{word} does not name its image: orchestra push {word} NAME:TAG")
        if len(named) < len(found):
            session.warn(
                f"warning: left out, since they have no name: {len(found) - len(named)} of the images"
            )
        for given, image in named:
            name = name_with_masters(given)._replace(digest=given.digest and image.descriptor.digest)
            session.say(f"{given} loaded: {await ship.send(image, name)}; in manifests write image: {name}")
    return 0


SAVE = Command(
    name="image save",
    summary="Write images of the masters or of any registry to a file. It needs no cluster.",
    usage="NAME... -o FILE [options]",
    flags=(
        Flag("output", "The archive to write.", short="o"),
        Flag("platform", "The platforms to keep, such as linux/arm64 (default: all).", shape="list"),
        REGISTRIES,
    ),
    examples="""
    # For nodes that have no network
    orchestra image save nginx:1.29 redis:7 --platform linux/arm64 -o images.tar
    """,
    run=save,
)
LOAD = Command(
    name="image load",
    summary="Store the images of a file with the masters.",
    usage="FILE [options]",
    examples="""
    # What `orchestra image save` wrote
    orchestra image load images.tar

    # An image of Docker's
    docker save web:2 | orchestra image load -
    """,
    run=load,
)
