"""Builds an image from a folder, a wheel or a program, for the kinds of nodes that a cluster has.

A folder with a Dockerfile goes to an external builder (`dockerfiles.py`). Any other source is packed into
/app without a container engine, and its Python requirements are installed into /app/.packages.

Without a base image, a container sees the node's programs and libraries beside the image's files, so the
image depends on the node's Python and C library. Its label orchestra.dev/base is then "node". One image, a
"variant", is built for each "kind of node" (`NodeTarget`). Unless one image runs on any node, the variants
are joined in an OCI index. Each entry of the index names a kind of node, and a node pulls the entry that
matches it.

`settings` is the field `config` of an image's config, which has Env, Cmd, Labels and so on.
"""

import asyncio
import posixpath
import re
import stat
import time
from collections.abc import Mapping, Sequence
from pathlib import Path
from typing import Any, Final, NamedTuple

from orchestra.base.system.portability import link_target
from orchestra.features.registry.building import packages, programs
from orchestra.features.registry.building.dockerfiles import DockerfileBuild, dockerfile_in, find_builder
from orchestra.features.registry.building.folders import FileEntry, entries_of, executable_entry
from orchestra.features.registry.building.layers import BuiltLayer, layer_of, split_into_layers
from orchestra.features.registry.building.nodes import (
    FindCluster,
    TargetCluster,
    build_platform_for,
    names_of,
    no_cluster,
    platforms_for,
    targets_for,
    warnings_of,
)
from orchestra.images.oci import labels, media_types
from orchestra.images.oci.documents import member, members, string_map
from orchestra.images.oci.errors import FormatError
from orchestra.images.oci.platforms import Platform
from orchestra.images.oci.targets import NO_PYTHON, NodeTarget, version_numbers
from orchestra.images.trees import Blob, BuildError, ImageTree, canonical_json, image_of, index_of
from orchestra.images.workspace import BuildWorkspace

NO_BUILDER: Final = "none"
_APP: Final = "app"
_PACKAGES: Final = "app/.packages"
# The platform of an image that runs anywhere. An OCI image config must name an architecture, hence "unknown".
_ANY_PLATFORM: Final = Platform("linux", "unknown")
# This annotation on an index records that its platforms came from the cluster's nodes, not from --platform.
# A node that finds no entry for itself in such an index then advises the user to push again.
_FOR_NODES: Final = {labels.BUILT_FOR: labels.NODES}


class Recipe(NamedTuple):
    """The description of an image to build. Fields that are left empty are detected automatically."""

    source: Path
    command: Sequence[str] = ()
    # Paths in the source folder that go into the image even if an ignore rule matches them.
    included: Sequence[str] = ()
    platforms: Sequence[Platform] = ()
    # The version of Python on the nodes, such as "3.12".
    python: str = ""
    base: ImageTree | None = None
    # Whether `base` comes from the cluster registry.
    base_is_from_masters: bool = False
    # The program that builds the folder's Dockerfile: "" for any, or NO_BUILDER to ignore that file.
    builder: str = ""
    # Fetches the cluster's nodes. It is called only if the image depends on them.
    find_cluster: FindCluster = no_cluster


class BuiltImage(NamedTuple):
    """A finished image, and the command that it runs."""

    image: ImageTree
    command: Sequence[str]


class BuildReport(NamedTuple):
    """A finished image, and what its user should know about it."""

    image: ImageTree
    command: Sequence[str]
    # The kinds of nodes that the image was built for. Empty if it runs on any node.
    targets: Sequence[NodeTarget]
    # After a Dockerfile build, a phrase such as "what its Dockerfile says", which `orchestra push` prints in
    # place of the base image's name. Otherwise "".
    made_with: str = ""
    # The warnings about nodes that cannot run the image.
    warnings: Sequence[str] = ()


class _Contents(NamedTuple):
    """The parts of an image that are the same for all kinds of nodes."""

    layers: Sequence[BuiltLayer]
    # Empty if the command has to come from the base image or from the installed wheel.
    command: Sequence[str]
    # The file that pip is to install.
    requirements: Path | None
    # The platform and the C library that the command needs, if it is a native binary.
    binary: NodeTarget | None


class _Variant(NamedTuple):
    """The image for one kind of node."""

    image: ImageTree
    command: Sequence[str]
    built_for: NodeTarget
    # The minimum that a node must have to run it; None if it runs on any node.
    needs: NodeTarget | None
    # Whether its packages need exactly the Python version that it was built for.
    binds_python: bool


async def build(recipe: Recipe, workspace: BuildWorkspace) -> BuiltImage:
    """Builds the image that a recipe describes. Raises: OrchestraError, OSError."""
    report = await build_and_check(recipe, workspace)
    return BuiltImage(report.image, report.command)


async def build_and_check(recipe: Recipe, workspace: BuildWorkspace) -> BuildReport:
    """Builds the image that a recipe describes, and finds the nodes that cannot run it.

    Raises: OrchestraError, OSError.
    """
    if dockerfile := _dockerfile(recipe, workspace):
        return await _build_dockerfile(dockerfile, recipe, workspace)
    contents = await _pack_source(recipe, workspace)
    binary = contents.binary
    is_script = not (contents.binary or contents.requirements or recipe.base)
    # A plain script runs on any node, so an empty TargetCluster is enough.
    cluster = TargetCluster() if is_script else await recipe.find_cluster()
    # A command such as `python3.12 app.py` sets the version, whichever the node's python3 is.
    versioned_command = re.fullmatch(r"(?:.*/)?python(3\.\d+)", "".join(contents.command[:1]))
    python = recipe.python or (versioned_command[1] if versioned_command else "")
    variants = await _build_variants(recipe._replace(python=python), contents, cluster, workspace)
    is_for_nodes = not (recipe.platforms or binary)
    image = _join_variants(variants, _FOR_NODES if is_for_nodes else {})
    # The index does not record the C library of a native binary, or the version given with --python. So a
    # node that lacks it still tries to run the image, and the user only gets a warning about that node.
    undeclared_needs = binary if recipe.base is None else None
    if recipe.python and not versioned_command and any(each.binds_python for each in variants):
        undeclared_needs = NodeTarget(_ANY_PLATFORM, recipe.python)
    warnings = await warnings_of(image, cluster.nodes, undeclared_needs)
    lacking = [each for each in cluster.nodes if each.target.python == NO_PYTHON]
    if lacking and contents.requirements and not (recipe.base or python or warnings):
        warnings.append(f"warning: there is no python3 on {names_of(lacking)}: install it, or use --base")
    is_index = bool(image.images)
    # If no nodes are known, the values for these flags were taken from this machine.
    flags = []
    if is_for_nodes and is_index:
        flags.append("--platform")
    if not python and variants[0].binds_python:
        flags.append("--python")
    if flags and not cluster.nodes:
        workspace.report(f"{cluster.why_none}, so this machine stands in for them: see {' and '.join(flags)}")
    targets = list(dict.fromkeys(each.built_for for each in variants)) if is_index else []
    return BuildReport(image, variants[0].command, targets, warnings=warnings)


def _dockerfile(recipe: Recipe, workspace: BuildWorkspace) -> Path | None:
    """Returns the Dockerfile to build, or None if there is none or an option conflicts with it."""
    file = dockerfile_in(recipe.source) if recipe.builder != NO_BUILDER else None
    flags = {"--base": recipe.base, "--python": recipe.python, "--include": recipe.included}
    conflicting = next((name for name, value in {**flags, "a command": recipe.command}.items() if value), "")
    if recipe.builder not in ("", NO_BUILDER) and (conflicting or not file):
        why = f"{conflicting} does not go with it" if file else f"{recipe.source} has none"
        raise BuildError(f"--builder={recipe.builder} builds a Dockerfile, and {why}")
    if file and conflicting:
        workspace.report(f"{file} is not read, because {conflicting} is given: the folder is sent as it is")
    return None if conflicting else file


async def _build_dockerfile(file: Path, recipe: Recipe, workspace: BuildWorkspace) -> BuildReport:
    builder = await find_builder(file, recipe.builder)
    cluster = await recipe.find_cluster()
    if not cluster.nodes and not recipe.platforms:
        workspace.report(f"{cluster.why_none}, so this machine stands in for them: see --platform")
    platforms = platforms_for(cluster.nodes, recipe.platforms)
    job = DockerfileBuild(file, builder, workspace)
    images = [await job.image_for(each) for each in platforms]
    image = index_of(images, {} if recipe.platforms else _FOR_NODES)
    command = _command_of(member(await images[0].config(), "config", dict))
    warnings = await warnings_of(image, cluster.nodes)
    return BuildReport(
        image, command, list(map(NodeTarget, platforms)), f"what its {file.name} says", warnings
    )


async def _pack_source(recipe: Recipe, workspace: BuildWorkspace) -> _Contents:
    """Packs the source's files into layers, and inspects the program that the command starts."""
    # `layer_of` caches a layer by its files' timestamps. It needs the time before the files were listed, to
    # tell whether a file was modified too recently for its timestamps to be reliable.
    began = time.time_ns()
    entries, command, requirements = await asyncio.to_thread(_list_source, recipe, workspace)
    # The paths in the image of the program, and of the script that it may run.
    command_paths = [posixpath.normpath(posixpath.join(f"/{_APP}", word))[1:] for word in command[:2]]
    program = next((Path(each.source) for each in entries if each.name in command_paths[:1]), None)
    binary = None
    needed = programs.platform_of_program(program) if program and program.is_file() else None
    if program and needed:
        if others := [each for each in recipe.platforms if needed not in each.compatible_platforms()]:
            raise BuildError(f"{program} is built for {needed}, and does not run on {others[0]}")
        binary = NodeTarget(needed, libc=programs.libc_of_program(program))
    for each in entries:
        if each.name in command_paths and stat.S_ISREG(each.status.st_mode):
            # This finds an encoding or line ends that would make a script fail on Linux.
            problem = programs.script_problem(Path(each.source), is_executed=each.name == command_paths[0])
            if problem:
                workspace.report(f"warning: {each.source} {problem}")
    layers = await asyncio.gather(*(layer_of(each, workspace, began) for each in split_into_layers(entries)))
    return _Contents(layers, command, requirements, binary)


async def _build_variants(
    recipe: Recipe, contents: _Contents, cluster: TargetCluster, workspace: BuildWorkspace
) -> list[_Variant]:
    """Builds a variant for each kind of node.

    If the build for a kind fails, the user is told and that kind is skipped. But if the user has named the
    platforms, or if all kinds fail, this raises an error.
    """
    platforms = platforms_for(cluster.nodes, recipe.platforms)
    if contents.binary and not recipe.platforms:
        binary_platform = contents.binary.platform
        fitting = [each for each in platforms if each.architecture == binary_platform.architecture]
        platforms = fitting if fitting and (recipe.base or contents.requirements) else [binary_platform]
    variants = []
    failures = []
    seen = set()
    for node_kind in targets_for(cluster.nodes, platforms, recipe.python):
        try:
            base, layers = await _base(recipe, node_kind)
            target = _install_target(base, node_kind, recipe, contents)
            if target not in seen:
                seen.add(target)
                variants.append(await _build_variant(recipe, contents, target, base, layers, workspace))
        except (packages.PipInstallError, _NoBase) as error:
            if recipe.platforms:
                raise
            failures.append(str(error))
    if not variants:
        if cluster.nodes:
            failures.insert(0, f"the image can be built for no node ({names_of(cluster.nodes)}):")
        raise BuildError("\n".join(failures))
    for failure in failures:
        workspace.report(failure)
    # If a node does not report its Python version, this machine's (LOCAL_PYTHON) has been assumed. That
    # matters only on the platforms whose variants need an exact version.
    exact_python_platforms = {each.built_for.platform for each in variants if each.binds_python}
    guessed = [
        each
        for each in cluster.nodes
        if not each.target.python and build_platform_for(each.target.platform) in exact_python_platforms
    ]
    if guessed and not recipe.python:
        workspace.report(
            f"warning: the Python of {names_of(guessed)} is unknown, and {packages.LOCAL_PYTHON} is assumed: "
            "upgrade Orchestra there, or name the version with --python"
        )
    return variants


def _install_target(
    base: Mapping[str, Any], node_kind: NodeTarget, recipe: Recipe, contents: _Contents
) -> NodeTarget:
    """Returns the target to install packages for: that of the base image, or of the node if there is none."""
    if not contents.requirements:
        return NodeTarget(node_kind.platform)
    settings = member(base, "config", dict)
    if not _uses_node_files(settings):
        base_python = ".".join(_variables_of(settings).get("PYTHON_VERSION", "").split(".")[:2])
        return NodeTarget(node_kind.platform, recipe.python or base_python)
    return node_kind._replace(python="") if node_kind.python == NO_PYTHON else node_kind


async def _build_variant(
    recipe: Recipe,
    contents: _Contents,
    target: NodeTarget,
    base: Mapping[str, Any],
    layers: list[BuiltLayer],
    workspace: BuildWorkspace,
) -> _Variant:
    """Builds the image for one target. `base` and `layers` are the config and the layers of its base."""
    settings = member(base, "config", dict)
    command = contents.command
    variables = _variables_of(settings)
    platform_only = NodeTarget(target.platform)
    needs_platform = contents.binary or recipe.platforms or base["architecture"] != _ANY_PLATFORM.architecture
    built_for = platform_only
    needs = platform_only if needs_platform else None
    binds_python = False
    if contents.requirements:
        install_target = target._replace(python=target.python or packages.LOCAL_PYTHON)
        folder = await packages.install(contents.requirements, install_target, workspace)
        compiled = packages.compiled_packages(folder, install_target)
        if _uses_node_files(settings):
            built_for = install_target._replace(libc=compiled.libc)
            binds_python = compiled.binds_python
            if compiled.names:
                # Nodes report only the version of their default python3. With --python, the user may mean
                # another interpreter on the node, so the image does not demand that version of python3.
                needed_python = install_target.python if binds_python and not recipe.python else ""
                needs = built_for._replace(python=needed_python)
        elif compiled.binds_python and not target.python:
            workspace.report(
                f"compiled for Python {install_target.python}: {', '.join(compiled.names)}; "
                "if the base has another one, name it with --python"
            )
        # Ignore rules are meant for source folders, so they do not apply to installed packages.
        layers.append(await layer_of(entries_of(folder, _PACKAGES, ignores=False), workspace, time.time_ns()))
        variables["PATH"] = f"/{_PACKAGES}/bin:{variables.get('PATH', labels.DEFAULT_PATH)}"
        variables["PYTHONPATH"] = f"/{_PACKAGES}:{variables.get('PYTHONPATH', '')}".rstrip(":")
        if not command and contents.requirements == recipe.source:
            command = packages.command_of_wheel(contents.requirements, folder)
    if not (effective_command := command or _command_of(settings)):
        raise programs.no_command_error(recipe.source)
    layers += contents.layers
    image = image_of(_config(settings, variables, command, layers, needs), [each.blob for each in layers])
    # For the same reason as above, the index entry names no Python version if --python has set it.
    index_target = built_for._replace(python="") if recipe.python else built_for
    return _Variant(image.with_target(index_target), effective_command, built_for, needs, binds_python)


def _join_variants(variants: Sequence[_Variant], annotations: Mapping[str, str]) -> ImageTree:
    """Returns one image that runs anywhere, or an index in which each node finds its variant.

    A variant gets an index entry for its `built_for`, and a second for its `needs` if that differs. For
    example, a variant built for Python 3.12 whose packages work with any version also gets an entry without a
    version, so that a node with Python 3.13 that joins later can run it.
    """
    if len({each.image.data for each in variants}) == 1 and not variants[0].needs:
        return variants[0].image.with_target(None)
    by_python_version = sorted(variants, key=lambda each: version_numbers(each.built_for.python))
    entries = [
        *(each.image for each in variants),
        *(each.image.with_target(each.needs) for each in by_python_version),
    ]
    distinct: dict[NodeTarget | None, ImageTree] = {}
    for each in entries:
        distinct.setdefault(each.descriptor.target, each)
    return index_of(list(distinct.values()), annotations)


def _list_source(
    recipe: Recipe, workspace: BuildWorkspace
) -> tuple[list[FileEntry], Sequence[str], Path | None]:
    """Returns the files to pack, the command if it is known yet, and the file that pip is to install."""
    source = recipe.source
    if not source.is_dir():
        if source.suffix == ".whl":
            return [], recipe.command, source
        name = f"{_APP}/{source.name}"
        default_command = ["python3", f"/{name}"] if source.suffix == ".py" else [f"/{name}"]
        return [executable_entry(name, source)], recipe.command or default_command, None
    source = source.resolve()
    if not (entries := entries_of(source, _APP, recipe.included)):
        raise BuildError(f"{recipe.source} is empty, or all of its files are ignored")
    for each in entries:
        if stat.S_ISLNK(each.status.st_mode):
            target = link_target(each.source)
            reached = posixpath.normpath(posixpath.join("/", posixpath.dirname(each.name), target))
            if not f"{reached}/".startswith(f"/{_APP}/"):
                workspace.report(f"warning: /{each.name} is a link to {target}, which is not sent")
    names = {each.name.partition("/")[2] for each in entries}
    # Without a given command, one is derived from the names of the folder's files.
    command = recipe.command or programs.command_of(source, names)
    if not command and recipe.base is None:
        raise programs.no_command_error(recipe.source)
    return entries, command, source / "requirements.txt" if "requirements.txt" in names else None


class _NoBase(BuildError):
    """The base image has no variant for one kind of node."""


async def _base(recipe: Recipe, node_kind: NodeTarget) -> tuple[dict[str, Any], list[BuiltLayer]]:
    """Returns the config and the layers of the base image for a kind of node."""
    if recipe.base is None:
        return {
            "architecture": _ANY_PLATFORM.architecture,
            "config": {"Labels": {labels.BASE: labels.NODE}},
        }, []
    try:
        image = recipe.base.image_for_node(node_kind)
        config = await image.config()
    except FormatError as error:
        raise _NoBase(f"--base: {error}") from None
    platform = node_kind.platform
    blobs = image.blobs[1:]
    architecture = member(config, "architecture", str)
    if architecture not in [each.architecture for each in (_ANY_PLATFORM, *platform.compatible_platforms())]:
        raise _NoBase(f"the base is built for {architecture!r:.50}, and not for {platform}: see --platform")
    diff_ids = members(member(config, "rootfs", dict), "diff_ids", str)
    if len(diff_ids) != len(blobs):
        raise BuildError(f"the base has {len(blobs)} layers, but {len(diff_ids)} diff ids")
    if not recipe.base_is_from_masters:
        # The label BASE gives a container access to the node's files. Nodes honor it only on images from the
        # cluster registry, to which the new image is pushed. Without this removal, a third party's base
        # image could get that access by setting the label.
        member(member(config, "config", dict), "Labels", dict).pop(labels.BASE, None)
    return config, list(map(BuiltLayer, map(_as_oci, blobs), diff_ids))


def _uses_node_files(settings: Mapping[str, Any]) -> bool:
    """Returns whether an image runs with the node's programs. `settings` is its config's `config`."""
    return string_map(settings, "Labels").get(labels.BASE) == labels.NODE


def _variables_of(settings: Mapping[str, Any]) -> dict[str, str]:
    variables = {}
    for assignment in members(settings, "Env", str):
        name, _, value = assignment.partition("=")
        variables[name] = value
    return variables


def _command_of(settings: Mapping[str, Any]) -> list[str]:
    return [*members(settings, "Entrypoint", str), *members(settings, "Cmd", str)]


def _as_oci(blob: Blob) -> Blob:
    if blob.descriptor.media_type != media_types.DOCKER_LAYER_GZIP:
        return blob
    return blob._replace(descriptor=blob.descriptor._replace(media_type=media_types.OCI_LAYER_GZIP))


def _config(
    inherited: Mapping[str, Any],
    variables: Mapping[str, str],
    command: Sequence[str],
    layers: Sequence[BuiltLayer],
    needs: NodeTarget | None,
) -> bytes:
    """Returns the encoded config of an image. `inherited` has the run settings of its base."""
    platform = needs.platform if needs else _ANY_PLATFORM
    needs_labels = needs.to_labels() if needs else {}
    settings = {
        **inherited,
        # Otherwise Python's output reaches `orchestra logs` only when a buffer is full.
        "Env": [f"{name}={value}" for name, value in {"PYTHONUNBUFFERED": "1", **variables}.items()],
        # BUILT_BY marks the image as built by `orchestra push`. Nodes then tell its program where to listen,
        # in the environment variables HOST and PORT.
        "Labels": string_map(inherited, "Labels") | {labels.BUILT_BY: labels.PUSH} | needs_labels,
    }
    if command:
        settings |= {"Entrypoint": None, "Cmd": list(command), "WorkingDir": f"/{_APP}"}
    platform_fields = {key: part for key, part in platform._asdict().items() if part}
    rootfs = {"type": "layers", "diff_ids": [each.diff_id for each in layers]}
    return canonical_json({**platform_fields, "config": settings, "rootfs": rootfs})
