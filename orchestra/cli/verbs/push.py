"""`orchestra push` makes an image, and stores it with the masters."""

import re
import shlex
from pathlib import Path
from typing import TYPE_CHECKING

from orchestra.base.errors import OrchestraError, UsageError
from orchestra.cli.command import Command
from orchestra.cli.flags import REGISTRIES, Flag
from orchestra.cli.images.building_flags import BASE, BUILDER, INCLUDE, PLATFORM, PYTHON
from orchestra.cli.session import Session
from orchestra.images.oci.references import Reference, parse_reference

if TYPE_CHECKING:
    from orchestra.cli.images.shipping import Shipping
    from orchestra.images.building.images import Image

_BUILDING = (BASE, BUILDER, INCLUDE, PLATFORM, PYTHON)


async def run(session: Session) -> int:
    """Builds an image of the source, or reads it from an archive, and sends it to the masters."""
    if len(session.words) != 2:
        raise UsageError("name what to send and the image's name, as in: orchestra push ./app web:1")
    source = Path(session.words[0])
    name = parse_reference(session.words[1])
    if name.host or name.digest:
        raise UsageError(f"the masters' images are named NAME:TAG, without a host or a digest; got {name}")
    if not source.exists():
        raise OrchestraError(f"there is no file or folder {source}")
    from orchestra.cli.images.shipping import platforms_of, shipping
    from orchestra.images.building.archives import is_layout
    from orchestra.images.building.build import build_and_check
    from orchestra.images.building.nodes import warnings_of
    from orchestra.images.building.programs import is_program

    say = session.hint if session.options.quiet else session.say
    is_folder = source.is_dir() and not is_layout(source)
    async with shipping(session, session.warn) as ship:
        if is_folder or (source.is_file() and (source.suffix == ".whl" or is_program(source))):
            recipe = await ship.recipe(source, platforms_of(session.options.platform))
            image, command, targets, made_with, warnings = await build_and_check(recipe, ship.place)
            nodes = ", ".join(map(str, targets)) or "any node"
            base = made_with or session.options.base or "the node's own programs"
            say(f"{name} runs {f'`{shlex.join(command)}` ' * bool(command)}on {nodes}, with {base}")
        else:
            image = await _of_archive(ship, source, name)
            warnings = await warnings_of(image, (await ship.cluster()).nodes)
        say(f"{name} pushed: {await ship.send(image, name)}")
    exact = name._replace(digest=image.descriptor.digest)
    workload = workload_name(name.repository)
    if session.options.quiet:
        session.say(str(exact))
    session.warn_all(warnings)
    say(f"to run it:     orchestra create deployment {workload} --image={name} --port=8080")
    say(f"in a manifest: image: {exact}")
    return 0


def workload_name(path: str) -> str:
    """Turns the last part of a path into a name that is valid for a Service, a Deployment and an image."""
    words = "-".join(re.findall("[a-z0-9]+", path.rpartition("/")[2].lower()))
    return words.lstrip("0123456789-")[:40].rstrip("-") or "app"


async def _of_archive(ship: "Shipping", source: Path, name: Reference) -> "Image":
    from orchestra.cli.images.shipping import name_with_masters
    from orchestra.images.building.archives import read_archive
    from orchestra.images.building.images import BuildError

    try:
        found = await read_archive(source, ship.place)
    except BuildError as error:
        raise BuildError(
            f"{error}\npush takes a folder, a wheel, a program, or an archive of an image"
        ) from None
    if ship.session.trailing or any(each.name in ship.session.given for each in _BUILDING):
        raise UsageError(f"{source} is a finished image: it takes no command and no flags for building")
    found = [
        each for each in found if each.name and name_with_masters(parse_reference(each.name)) == name
    ] or found
    if len({each.image.descriptor.digest for each in found}) > 1:
        raise BuildError(f"{source} has several images, and none is {name}: `orchestra image load` takes all")
    return found[0].image


COMMANDS = (
    Command(
        name="push",
        summary="Make an image of a folder, a wheel, a program or an archive, and store it with the masters.",
        usage="SOURCE NAME[:TAG] [options] [-- COMMAND...]",
        flags=(
            *_BUILDING,
            REGISTRIES,
            Flag("quiet", "Print only the name with its digest.", short="q", shape="bool"),
        ),
        examples="""
    # A folder with a Procfile or a main.py, and perhaps a requirements.txt
    orchestra push ./app web:2

    # A folder with a Dockerfile: docker, podman or buildah builds it for the nodes' platforms
    orchestra push ./app web:2

    # On a base image, with a command
    orchestra push ./app web:2 --base python:3.13-slim -- python3 -m web

    # A wheel with its requirements, a binary, and what `docker save` wrote
    orchestra push dist/web-2.0-py3-none-any.whl web:2
    orchestra push ./server web:2
    orchestra push web.tar web:2
    """,
        run=run,
        takes_command=True,
    ),
)
