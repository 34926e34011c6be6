"""Applies the flags of `compose run` to the service in a project's model."""

from collections.abc import Mapping, Sequence
from copy import deepcopy
from dataclasses import replace
from typing import Final, NamedTuple, cast

from orchestra.features.compose.conversion.extension import EXTENSION
from orchestra.features.compose.conversion.result import Conversion, Note
from orchestra.features.compose.loading.mounts import parse_mount
from orchestra.features.compose.loading.paths import Paths
from orchestra.features.compose.loading.ports import parse_port
from orchestra.features.compose.model import Model, Mount, Port, Service
from orchestra.features.compose.project import Problem, Project
from orchestra.objects.syntax.tree import Location

_NO_FILE: Final = Location("")


class Overrides(NamedTuple):
    """What the command line changes in a service's container. An empty value changes nothing."""

    command: Sequence[str] = ()
    # An empty list removes the image's entrypoint, and None keeps it.
    entrypoint: Sequence[str] | None = None
    variables: Mapping[str, str] = {}
    user: str = ""
    working_dir: str = ""
    labels: Mapping[str, str] = {}
    cap_add: Sequence[str] = ()
    cap_drop: Sequence[str] = ()
    # In the short syntax of Compose files. The ports replace the service's.
    volumes: Sequence[str] = ()
    ports: Sequence[str] = ()
    service_ports: bool = False
    use_aliases: bool = False


def with_overrides(
    project: Project, name: str, overrides: Overrides, paths: Paths, *, pod_mates: Sequence[str] = ()
) -> Project:
    """Returns the project with the overrides that the conversion has to see, or itself if there are none.

    pod_mates: the services that use this one's network namespace. They are moved out of its pod.
    Raises: ValueError, whose text begins with the flag.
    """
    changes = (overrides.labels, overrides.cap_add, overrides.cap_drop, overrides.volumes, overrides.ports)
    if not (any(changes) or overrides.variables or pod_mates):
        return project
    model = deepcopy(project.model)
    service = model["services"][name]
    for other in pod_mates:
        mate = model["services"][other]
        mate.pop("network_mode", None)
        mate.pop("pid", None)
        mate.pop("ipc", None)
    service["labels"] = {**service.get("labels", {}), **overrides.labels}
    service["environment"] = {**service.get("environment", {}), **overrides.variables}
    # Like substituted values, those of --env go into a Secret.
    locations = dict(project.locations)
    for key in overrides.variables:
        locations["services", name, "environment", key] = Location("", template=key)
    _change_capabilities(service, overrides)
    if overrides.ports:
        service["ports"] = [port for text in overrides.ports for port in _ports_of(text)]
    relative_paths = dict(project.relative_paths)
    for text in overrides.volumes:
        mount = _mount_of(text)
        source = mount.get("source", "")
        if mount["type"] == "bind":
            # Unlike in the file, a relative path starts at the working directory.
            mount["source"] = paths.on_host(source, paths.working_directory)
            if mount["source"] != source:
                relative_paths[mount["source"]] = source
        elif source:
            mount["source"] = _declare_volume(project, model, source)
        service.setdefault("volumes", []).append(mount)
    return replace(project, model=model, relative_paths=relative_paths, locations=locations)


def _change_capabilities(service: Service, overrides: Overrides) -> None:
    added = [each for each in service.get("cap_add", ()) if each not in overrides.cap_drop]
    dropped = [each for each in service.get("cap_drop", ()) if each not in overrides.cap_add]
    service["cap_add"] = [*added, *overrides.cap_add]
    service["cap_drop"] = [*dropped, *overrides.cap_drop]


def _ports_of(text: str) -> list[Port]:
    try:
        return cast("list[Port]", parse_port(text))
    except ValueError as error:
        raise ValueError(f"--publish: {error}") from None


def _mount_of(text: str) -> Mount:
    try:
        mount, unknown_options = parse_mount(text)
    except ValueError as error:
        raise ValueError(f"--volume: {error}") from None
    if unknown_options:
        raise ValueError(f'--volume: "{text}" has the unknown option "{",".join(unknown_options)}"')
    if not str(mount["target"]).startswith("/"):
        raise ValueError(f'--volume: "{text}" needs an absolute path in the container')
    return cast("Mount", mount)


def _declare_volume(project: Project, model: Model, source: str) -> str:
    """Returns the key of the volume that is named by its key, or by its name in Docker."""
    declared = {**project.unused_volumes, **project.model.get("volumes", {})}
    by_name = {volume.get("name", key): key for key, volume in declared.items()}
    key = source if source in declared else by_name.get(source, source)
    model.setdefault("volumes", {}).setdefault(key, declared.get(key, {"name": source}))
    return key


def added_notes(
    project: Project, name: str, overrides: Overrides, before: Conversion, after: Conversion
) -> list[Note]:
    """Returns the notes that the overrides have caused. One about a flag names it, and no line of a file."""
    declared_mounts = len(project.model["services"][name].get("volumes", ()))
    notes = []
    for note in after.notes:
        path = note.problem.path
        is_about_other = path[:1] == ("services",) and path[1:2] != (name,)
        if note in before.notes or is_about_other or EXTENSION in path:
            continue
        key, index = (*path, "", "", "", "")[2:4]
        flag = ""
        if key == "volumes" and isinstance(index, int) and index >= declared_mounts:
            flag = f"--volume {overrides.volumes[index - declared_mounts]}"
        elif key == "ports" and overrides.ports:
            flag = "--publish"
        problem = Problem(_NO_FILE, f"{flag}: {note.problem.message}") if flag else note.problem
        notes.append(Note(note.level, problem))
    return notes
