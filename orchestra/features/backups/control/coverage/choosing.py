"""Turns `orchestra backup include` and `exclude` into the choices of namespaces. The functions are pure."""

import posixpath
import shlex
from collections import defaultdict
from collections.abc import Iterable, Iterator, Mapping, Sequence
from typing import Final, NamedTuple, cast

from google.protobuf.message import Message

from orchestra.base.errors import BadRequest
from orchestra.features.backups.model.backup_choices import (
    AWAITS_CHOICE,
    EXCLUDED,
    INCLUDED,
    IS_EXCLUDED,
    UNDECIDED,
    application_key,
    choices_of,
    folder_key,
    is_host_key,
    set_choices,
)
from orchestra.features.backups.model.inventory import data_sources
from orchestra.objects.kinds import CONFIG_MAP, NAMESPACE
from orchestra.objects.problems.problem import abbreviate_names
from orchestra.objects.volumes.backups import DataSource
from orchestra.objects.volumes.host_paths import can_hold_data, is_system_path, is_within
from orchestra.objects.volumes.project_paths import project_paths
from orchestra.pb import core
from orchestra.pb.copies_v1_pb2 import HostFolder
from orchestra.pb.ledger_v1_pb2 import ChooseRequest, Problem

# For each namespace, the new value of each key. None removes the key.
Changes = dict[str, dict[str, str | None]]
_Objects = Mapping[str, Sequence[Message]]
# By namespace and key.
_ByKey = Mapping[tuple[str, str], DataSource]
# What a pattern would not take literally.
_WILDCARDS: Final = "*?"


class Target(NamedTuple):
    """What a name means in one namespace."""

    namespace: str
    sources: Sequence[DataSource] = ()
    # The key of an application, or of a path inside a folder.
    key: str = ""
    application: str = ""
    # The folder with that path.
    outer: DataSource | None = None

    def among(self, changed: _ByKey) -> list[DataSource]:
        """Returns the sources after a change. One that is missing has become a part of a saved folder."""
        return [changed.get((self.namespace, each.key), each._replace(left_out="")) for each in self.sources]


class Plan(NamedTuple):
    changes: Changes
    # A sentence on each piece of data that was meant.
    outcomes: list[str]
    # Whether backups save some of what each name means.
    is_saved: bool
    # The paths inside folders that were named, each with its folder.
    parts: Sequence[tuple[str, HostFolder]] = ()


def _names_of(source: DataSource) -> set[str]:
    names = {source.title, source.saved.claim}
    if source.folder:
        names |= {posixpath.normpath(source.title), source.folder.path}
    return names


def _target(name: str, namespace: str, sources: Sequence[DataSource]) -> Target | None:
    """An application comes first, because its claim often has the same name."""
    if own := [each for each in sources if name in each.applications]:
        named = [each for each in sources if each not in own and name in _names_of(each)]
        return Target(namespace, [*own, *named], application_key(name), application=name)
    path = posixpath.normpath(name)
    if named := [each for each in sources if not _names_of(each).isdisjoint((name, path))]:
        return Target(namespace, named)
    # The innermost folder comes first.
    for source in sorted(sources, key=lambda each: -len(each.key)):
        if source.folder is None or not source.key.startswith(("host/", "project/")):
            continue
        if is_within(path, source.folder.path):
            return Target(namespace, key=source.key + path.removeprefix(source.folder.path), outer=source)
        if name.startswith("./") and is_within(posixpath.join(".", path), source.title):
            return Target(namespace, key=source.key + f"./{path}".removeprefix(source.title), outer=source)
    return Target(namespace, sources) if name == namespace else None


def _targets(name: str, request: ChooseRequest, inventory: Iterable[DataSource]) -> list[Target]:
    by_namespace = defaultdict(list)
    for source in inventory:
        by_namespace[source.saved.namespace].append(source)
    candidates = (each for each in by_namespace.items() if request.namespace in ("", each[0]))
    found = list(filter(None, (_target(name, namespace, sources) for namespace, sources in candidates)))
    if not found:
        where = f" in namespace {request.namespace}" if request.namespace else ""
        problem = f'no claim, folder or application with data is called "{name}"{where}'
        raise BadRequest(f"{problem}: see `orchestra backup status`")
    if any(char in name for char in _WILDCARDS) and not all(each.sources for each in found):
        raise BadRequest(f'"{name}" is a pattern, which the annotation orchestra.dev/backup-exclude takes')
    # An absolute path is the same data for everybody.
    if len(found) > 1 and not name.startswith("/"):
        namespaces = abbreviate_names(sorted(each.namespace for each in found))
        raise BadRequest(f'"{name}" is in the namespaces {namespaces}: choose one with -n')
    return found


def apply_changes(namespace: core.Namespace, changes: Mapping[str, str | None]) -> None:
    merged = {**choices_of(namespace), **changes}
    set_choices(namespace, {key: value for key, value in merged.items() if value})


def _sources_after(objects: _Objects, changes: Changes) -> list[DataSource]:
    namespaces = []
    for stored in objects[NAMESPACE.resource]:
        namespace = core.Namespace.FromString(stored.SerializeToString())
        apply_changes(namespace, changes.get(namespace.metadata.name, {}))
        namespaces.append(namespace)
    return data_sources({**objects, NAMESPACE.resource: namespaces})


def _after(objects: _Objects, changes: Changes) -> _ByKey:
    return {(each.saved.namespace, each.key): each for each in _sources_after(objects, changes)}


def plan_choice(objects: _Objects, request: ChooseRequest) -> Plan:
    """Stores no more than it must, so that later annotations keep their effect. Raises: BadRequest."""
    inventory = data_sources(objects)
    targets = [each for name in request.names for each in _targets(name, request, inventory)]
    changes: Changes = defaultdict(dict)
    for target in targets:
        changes[target.namespace].update(dict.fromkeys(each.key for each in target.sources))
        if target.key:
            changes[target.namespace][target.key] = None if request.includes else EXCLUDED
    trial = _after(objects, changes)
    for target in targets:
        own = changes[target.namespace]
        tried = target.among(trial)
        # An application's annotations keep choosing among its data, unless they leave nothing.
        keeps_settings = target.application and not all(each.left_out for each in tried)
        for source in tried:
            if request.includes:
                if source.left_out == IS_EXCLUDED or (source.left_out and not keeps_settings):
                    own[source.key] = INCLUDED
            elif target.application in source.applications and source.left_out != IS_EXCLUDED:
                # Another application writes to it.
                own.pop(source.key, None)
            elif target.application not in source.applications or not is_host_key(source.key):
                # This outlasts the application. For a host folder, it would hit other applications inside.
                own[source.key] = EXCLUDED
    after = _after(objects, changes)
    outcomes = [line for each in targets for line in _outcomes(each, after, includes=request.includes)]
    results = ([each.outer] if each.outer else each.among(after) for each in targets)
    is_saved = all(any(not source.left_out for source in each) for each in results)
    parts = [
        (each.outer.folder.path + each.key.removeprefix(each.outer.key), each.outer.folder)
        for each in targets
        if each.outer and each.outer.folder and each.outer.folder.nodes and not each.outer.left_out
    ]
    return Plan(dict(changes), outcomes, is_saved, parts)


def _outcomes(target: Target, after: _ByKey, *, includes: bool) -> Iterator[str]:
    if outer := target.outer:
        part = f"{outer.title}{target.key.removeprefix(outer.key)} in namespace {target.namespace}"
        if outer.left_out:
            yield f"Backups leave out {part}, with all of {outer.title}."
        else:
            yield f"Backups {'save' if includes else 'leave out'} {part}."
    for source in target.among(after):
        if not source.left_out:
            shared = "" if includes else ", which another application writes to: name it to exclude it"
            yield f"Backups save {source.description}{shared}."
        elif source.left_out == IS_EXCLUDED:
            yield f"Backups leave out {source.description}."
        else:
            yield f"Backups leave out {source.description}: {source.left_out}."


def newly_covered(objects: _Objects) -> Changes:
    """Returns the marks for the data that 0.7.0 leaves out, and that might now be saved by default."""
    changes: Changes = defaultdict(dict)
    # The inventory lacks these paths while their project is down.
    for config_map in cast("Sequence[core.ConfigMap]", objects[CONFIG_MAP.resource]):
        for each in project_paths(config_map):
            if not each.is_in_project and can_hold_data(each.path) and not is_system_path(each.path):
                changes[each.namespace][folder_key("", each.path)] = UNDECIDED
    # A mark reveals the folders that were saved as parts of that one.
    while found := [
        source
        for source in _sources_after(objects, changes)
        # A project's folder that its labels leave out counts too, since `compose down` loses them.
        if source.is_default or (source.left_out and source.type == "folder")
        if source.key not in changes.get(source.saved.namespace, ())
    ]:
        for source in found:
            changes[source.saved.namespace][source.key] = UNDECIDED
    return changes


def undecided_problems(inventory: Iterable[DataSource]) -> list[Problem]:
    waiting = [each for each in inventory if each.left_out == AWAITS_CHOICE]
    if not waiting:
        return []
    names = abbreviate_names([each.description for each in waiting])
    first = waiting[0]
    return [
        Problem(
            id="backups/undecided",
            text=f"Backups lack {names}. Earlier releases did not cover such data, so it awaits your choice.",
            remedy=f"Run `orchestra backup include {shlex.quote(first.title)} -n {first.saved.namespace}`, "
            "or `exclude`. `orchestra backup enable --dry-run` lists all with their sizes.",
        )
    ]
