"""Makes an image of a folder, a wheel or a program."""

import asyncio
import posixpath
import stat
import time
from collections.abc import Mapping, Sequence
from pathlib import Path
from typing import Any, Final, NamedTuple

from orchestra.base.systems import link_target, processor
from orchestra.images.building import packages, programs
from orchestra.images.building.folders import Entry, entries_of, executable
from orchestra.images.building.images import Blob, BuildError, Image, encoded, image_of, index_of
from orchestra.images.building.layers import Layer, layer_of, split
from orchestra.images.oci import labels, media_types
from orchestra.images.oci.documents import load_object, member, members, string_map
from orchestra.images.oci.manifests import MANIFEST_BYTES_MAX, Index
from orchestra.images.oci.platforms import Platform, platform_of
from orchestra.images.workplace import Workplace

_APP: Final = "app"
_PACKAGES: Final = "app/.packages"
_PATH: Final = "/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin"
# The platform of an image that runs anywhere. Its config has to name an architecture, but nodes choose by the
# index only, and such an image has no index.
_ANYWHERE: Final = Platform("linux", "unknown")


class Recipe(NamedTuple):
    """The description of an image to build. What is left empty is detected."""

    source: Path
    command: Sequence[str] = ()
    # Paths in the source folder that go into the image even if an ignore rule matches them.
    included: Sequence[str] = ()
    platforms: Sequence[Platform] = ()
    # The version of Python on the nodes, such as "3.12".
    python: str = ""
    base: Image | None = None
    base_is_from_masters: bool = False


class Built(NamedTuple):
    """A finished image, and the command that it runs."""

    image: Image
    command: Sequence[str]


async def build(recipe: Recipe, place: Workplace) -> Built:
    """Builds the image that a recipe describes, for each of its platforms.

    Raises: OrchestraError, OSError.
    """
    began = time.time_ns()
    entries, command, requirements = await asyncio.to_thread(_contents, recipe, place)
    # The program, and the script that it may run.
    named = [posixpath.normpath(posixpath.join(f"/{_APP}", word))[1:] for word in command[:2]]
    program = next((Path(each.source) for each in entries if each.name in named[:1]), None)
    needed = programs.platform_of_program(program) if program and program.is_file() else None
    if needed and (others := [each for each in recipe.platforms if needed not in each.runs()]):
        raise BuildError(f"{program} is built for {needed}, and does not run on {others[0]}")
    for each in entries:
        is_named = each.name in named and stat.S_ISREG(each.status.st_mode)
        if is_named and programs.fails_for_its_line_ends(Path(each.source), is_started=each.name == named[0]):
            place.say(
                f"warning: {each.source} has the line ends of Windows, with which it fails on Linux: "
                "save it with LF (for git, write `* text=auto eol=lf` into .gitattributes)"
            )
    own = await asyncio.gather(*(layer_of(each, place, began) for each in split(entries)))
    images = []
    for platform in recipe.platforms or [needed or platform_of(processor())]:
        base, layers = await _base(recipe, platform)
        settings = member(base, "config", dict)
        variables = dict(each.partition("=")[::2] for each in members(settings, "Env", str))
        is_bound = bool(needed or recipe.platforms) or base["architecture"] != _ANYWHERE.architecture
        if requirements:
            python = recipe.python or variables.get("PYTHON_VERSION", "").rpartition(".")[0]
            folder = await packages.installed(requirements, platform, python or packages.OWN_PYTHON, place)
            if (compiled := packages.compiled_packages(folder)) and not python:
                place.say(
                    f"compiled for Python {packages.OWN_PYTHON}: {', '.join(compiled)}; "
                    "if the nodes have another one, name it with --python"
                )
            is_bound = is_bound or bool(compiled)
            layers.append(await layer_of(entries_of(folder, _PACKAGES, ignores=False), place, time.time_ns()))
            variables["PATH"] = f"/{_PACKAGES}/bin:{variables.get('PATH', _PATH)}"
            variables["PYTHONPATH"] = f"/{_PACKAGES}:{variables.get('PYTHONPATH', '')}".rstrip(":")
            if not command and requirements == recipe.source:
                command = packages.command_of_wheel(requirements, folder)
        runs = command or [*members(settings, "Entrypoint", str), *members(settings, "Cmd", str)]
        if not runs:
            raise programs.no_command(recipe.source)
        layers += own
        config = _config(settings, variables, command, layers, platform if is_bound else _ANYWHERE)
        image = image_of(config, [each.blob for each in layers])
        if not is_bound:
            return Built(image, runs)
        images.append(image._replace(descriptor=image.descriptor._replace(platform=platform)))
    return Built(index_of(images), runs)


def _contents(recipe: Recipe, place: Workplace) -> tuple[list[Entry], Sequence[str], Path | None]:
    """Returns the files to pack, the command if it is known yet, and the file that pip is to install."""
    source = recipe.source
    if not source.is_dir():
        if source.suffix == ".whl":
            return [], recipe.command, source
        name = f"{_APP}/{source.name}"
        usual = ["python3", f"/{name}"] if source.suffix == ".py" else [f"/{name}"]
        return [executable(name, source)], recipe.command or usual, None
    source = source.resolve()
    if not (entries := entries_of(source, _APP, recipe.included)):
        raise BuildError(f"{recipe.source} is empty, or all of its files are ignored")
    for each in entries:
        if stat.S_ISLNK(each.status.st_mode):
            target = link_target(each.source)
            reached = posixpath.normpath(posixpath.join("/", posixpath.dirname(each.name), target))
            if not f"{reached}/".startswith(f"/{_APP}/"):
                place.say(f"warning: /{each.name} is a link to {target}, which is not sent")
    names = {each.name.partition("/")[2] for each in entries}
    command = recipe.command or programs.command_of(source, names)
    if not command and recipe.base is None:
        raise programs.no_command(recipe.source)
    return entries, command, source / "requirements.txt" if "requirements.txt" in names else None


async def _base(recipe: Recipe, platform: Platform) -> tuple[dict[str, Any], list[Layer]]:
    """Returns the config and the layers of the base image for a platform."""
    if (image := recipe.base) is None:
        return {"architecture": _ANYWHERE.architecture, "config": {"Labels": {labels.BASE: labels.NODE}}}, []
    while image.images:
        chosen = Index("", tuple(each.descriptor for each in image.images)).choose(platform)
        image = next(each for each in image.images if each.descriptor == chosen)
    own, *blobs = image.blobs
    if own.descriptor.media_type not in media_types.CONFIGS or own.descriptor.size > MANIFEST_BYTES_MAX:
        raise BuildError("--base is not a container image")
    data = await own.get()
    config = load_object(
        data if isinstance(data, bytes) else data.read_bytes(), "the base's config", MANIFEST_BYTES_MAX
    )
    architecture = member(config, "architecture", str)
    if architecture not in [each.architecture for each in (_ANYWHERE, *platform.runs())]:
        raise BuildError(
            f"the base is built for {architecture!r:.50}, and not for {platform}: see --platform"
        )
    diff_ids = members(member(config, "rootfs", dict), "diff_ids", str)
    if len(diff_ids) != len(blobs):
        raise BuildError(f"the base has {len(blobs)} layers, but {len(diff_ids)} diff ids")
    if not recipe.base_is_from_masters:
        # Nodes let an image from the masters use the node's own files as its base. An image from elsewhere
        # must not gain that trust through its label.
        member(member(config, "config", dict), "Labels", dict).pop(labels.BASE, None)
    return config, list(map(Layer, map(_as_oci, blobs), diff_ids))


def _as_oci(blob: Blob) -> Blob:
    if blob.descriptor.media_type != media_types.DOCKER_LAYER_GZIP:
        return blob
    return blob._replace(descriptor=blob.descriptor._replace(media_type=media_types.OCI_LAYER_GZIP))


def _config(
    inherited: Mapping[str, Any],
    variables: Mapping[str, str],
    command: Sequence[str],
    layers: Sequence[Layer],
    platform: Platform,
) -> bytes:
    settings = {
        **inherited,
        # Otherwise Python's output reaches `orchestra logs` only when a buffer is full.
        "Env": [f"{name}={value}" for name, value in {"PYTHONUNBUFFERED": "1", **variables}.items()],
        "Labels": string_map(inherited, "Labels") | {labels.BUILT_BY: labels.PUSH},
    }
    if command:
        settings |= {"Entrypoint": None, "Cmd": list(command), "WorkingDir": f"/{_APP}"}
    named = {key: part for key, part in platform._asdict().items() if part}
    rootfs = {"type": "layers", "diff_ids": [each.diff_id for each in layers]}
    return encoded({**named, "config": settings, "rootfs": rootfs})
