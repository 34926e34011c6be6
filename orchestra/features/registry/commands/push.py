"""Implements `orchestra push`, which builds a container image and pushes it to the cluster registry.

Nodes pull from that registry any image whose name has no host. The source is a folder, a Python wheel, a
script, a binary, or a finished image as an archive or an OCI layout.
"""

import re
import shlex
from pathlib import Path
from typing import TYPE_CHECKING

from orchestra.base.errors import OrchestraError, UsageError
from orchestra.cli.command import Command
from orchestra.cli.flags import REGISTRIES, Flag
from orchestra.cli.resources.sources import with_example_fallback
from orchestra.cli.session import Session
from orchestra.features.registry.commands.building_flags import BASE, BUILDER, INCLUDE, PLATFORM, PYTHON
from orchestra.images.oci.references import Reference, parse_reference

if TYPE_CHECKING:
    from orchestra.features.registry.commands.registry_access import RegistryAccess
    from orchestra.images.trees import ImageTree

# The flags that apply only to a build.
_BUILD_FLAGS = (BASE, BUILDER, INCLUDE, PLATFORM, PYTHON)


async def _push(session: Session) -> int:
    """Builds an image of the source, or reads it from an archive, and sends it to the masters."""
    if len(session.arguments) != 2:
        raise UsageError("name what to send and the image's name, as in: orchestra push ./app web:1")
    source = Path(with_example_fallback(session, session.arguments[0]))
    name = parse_reference(session.arguments[1])
    if name.host or name.digest:
        raise UsageError(f"the masters' images are named NAME:TAG, without a host or a digest; got {name}")
    if not source.exists():
        raise OrchestraError(f"there is no file or folder {source}")
    from orchestra.features.registry.building.build import build_and_check
    from orchestra.features.registry.building.nodes import warnings_of
    from orchestra.features.registry.building.programs import is_program
    from orchestra.features.registry.commands.registry_access import open_registry_access, parse_platforms
    from orchestra.images.archives import is_layout

    def print_line(text: str) -> None:
        if not session.options.quiet:
            session.print_line(text)

    is_folder = source.is_dir() and not is_layout(source)
    async with open_registry_access(session, print_progress=session.warn) as registries:
        if is_folder or (source.is_file() and (source.suffix == ".whl" or is_program(source))):
            recipe = await registries.recipe(source, parse_platforms(session.options.platform))
            image, command, targets, dockerfile_description, warnings = await build_and_check(
                recipe, registries.workspace
            )
            node_kinds = ", ".join(map(str, targets)) or "any node"
            # `dockerfile_description` is "" unless the image was built from a Dockerfile. Unlike with Docker,
            # an image without a base image uses the programs that are installed on the node, such as python3.
            base = dockerfile_description or session.options.base or "the node's own programs"
            quoted_command = f"`{shlex.join(command)}` " if command else ""
            print_line(f"{name} runs {quoted_command}on {node_kinds}, with {base}")
        else:
            image = await _read_image_from_archive(registries, source, name)
            cluster = await registries.cluster()
            warnings = await warnings_of(image, cluster.nodes)
        print_line(f"{name} pushed: {await registries.send(image, name)}")
    pinned_name = name._replace(digest=image.descriptor.digest)
    workload = workload_name(name.repository)
    if session.options.quiet:
        session.print_line(str(pinned_name))
    session.warn_all(warnings)
    print_line(f"to run it:     orchestra create deployment {workload} --image={name} --port=8080")
    print_line(f"in a manifest: image: {pinned_name}")
    return 0


def workload_name(path: str) -> str:
    """Turns the last part of a path into a name that is valid for a Service, a Deployment and an image."""
    words = "-".join(re.findall("[a-z0-9]+", path.rpartition("/")[2].lower()))
    return words.lstrip("0123456789-")[:40].rstrip("-") or "app"


async def _read_image_from_archive(
    registries: "RegistryAccess", source: Path, name: Reference
) -> "ImageTree":
    """Returns the archive's image that is called `name`, or else its only image."""
    from orchestra.features.registry.commands.registry_access import name_in_masters_registry
    from orchestra.images.archives import read_archive
    from orchestra.images.trees import BuildError

    try:
        found = await read_archive(source, registries.workspace)
    except BuildError as error:
        raise BuildError(
            f"{error}\npush takes a folder, a wheel, a program, or an archive of an image"
        ) from None
    if registries.session.trailing_arguments or any(
        each.name in registries.session.given_flags for each in _BUILD_FLAGS
    ):
        raise UsageError(f"{source} is a finished image: it takes no command and no flags for building")
    # The archive's names are compared without their hosts, as the cluster registry would store them.
    matching = [
        each for each in found if each.name and name_in_masters_registry(parse_reference(each.name)) == name
    ]
    found = matching or found
    if len({each.image.descriptor.digest for each in found}) > 1:
        raise BuildError(f"{source} has several images, and none is {name}: `orchestra image load` takes all")
    return found[0].image


COMMANDS = (
    Command(
        name="push",
        summary="Make an image from a folder, a wheel, a program or an archive, and push it to the masters.",
        usage="SOURCE NAME[:TAG] [options] [-- COMMAND...]",
        flags=(
            *_BUILD_FLAGS,
            REGISTRIES,
            Flag("quiet", "Print only the name with its digest.", short="q", type="bool"),
        ),
        examples="""
    # A folder with a Procfile or a main.py, and perhaps a requirements.txt
    orchestra push ./app web:2

    # A folder with a Dockerfile: docker, podman or buildah builds it for the nodes' platforms
    orchestra push ./app web:2

    # On a base image, with a command
    orchestra push ./app web:2 --base python:3.13-slim -- python3 -m web

    # A wheel with its requirements, a binary, and an archive from `docker save`
    orchestra push dist/web-2.0-py3-none-any.whl web:2
    orchestra push ./server web:2
    orchestra push web.tar web:2
    """,
        run=_push,
        takes_command=True,
    ),
)
