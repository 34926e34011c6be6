"""Builds the `orchestra` commands that `orchestra why` suggests for changing a pod's or a workload's spec.

A command is a tuple of arguments, without the program's name. `source` is always the API object that the user
asks about: a pod or a workload.
"""

import json
from collections.abc import Sequence
from typing import TYPE_CHECKING, Any

from orchestra.features.diagnosis.control.advice.request_sizing import WHOLE_POD, resources_in
from orchestra.features.diagnosis.control.advice.subject import SchedulingSubject, SpecEdit
from orchestra.objects.codec import to_json
from orchestra.objects.copying import copy_of
from orchestra.objects.generic.templates import template_of
from orchestra.objects.generic.validation import validate_update
from orchestra.objects.kinds import CRON_JOB, POD, ApiObject, kind_of
from orchestra.objects.patches.diff import three_way
from orchestra.objects.patches.merge import three_way_merge
from orchestra.pb import core

if TYPE_CHECKING:
    from orchestra.objects.kinds.families import ObjectWithSpec


def spec_of(source: "ObjectWithSpec") -> core.PodSpec:
    """Returns the spec of a pod, or of a workload's template."""
    spec: core.PodSpec = (template_of(source) or source).spec
    return spec


def target_of(source: ApiObject) -> str:
    """Returns an object's name as commands take it, such as `deployment/web`."""
    return f"{kind_of(source).singular}/{source.metadata.name}"


def edited(source: "ObjectWithSpec", edits: Sequence[SpecEdit]) -> "ObjectWithSpec":
    """Returns a changed copy of a pod or a workload. Each edit is a function that modifies a pod spec."""
    changed = copy_of(source)
    for edit in edits:
        edit(spec_of(changed))
    return changed


def patch_command(source: "ObjectWithSpec", patch: Any, *flags: str) -> tuple[str, ...]:
    """Returns the command that applies a patch, given as JSON data, to an object."""
    text = json.dumps(patch, separators=(",", ":"))
    return ("patch", target_of(source), *flags, "-p", text, "-n", source.metadata.namespace)


def edit_command(subject: SchedulingSubject, changed: "ObjectWithSpec") -> tuple[str, ...]:
    """Returns the command that turns `subject.source` into `changed`.

    Returns () if the API would reject the change of a pod, or if a workload's new template would not start a
    rolling update. A CronJob needs none, because it creates its next Job from the new template.
    """
    source = subject.source
    kind = kind_of(subject.source)
    before = to_json(source)
    after = to_json(changed)
    if kind is POD:
        # With `original` equal to `current`, `three_way` returns a plain diff, as a strategic merge patch.
        patch = three_way(type(source), original=before, modified=after, current=before)
        if not validate_update(changed, source):
            return patch_command(source, _without_element_order(patch))
        changes_only_resources = _set_resources_command(source, changed) != ()
        if changes_only_resources and not validate_update(changed, source, subresource="resize"):
            return patch_command(source, _without_element_order(patch), "--subresource", "resize")
        return ()
    if not subject.rolls and kind is not CRON_JOB:
        return ()
    # A strategic merge patch identifies spread constraints by topologyKey, which is not always unique.
    keys = [each.topologyKey for each in spec_of(source).topologySpreadConstraints]
    if len(set(keys)) < len(keys):
        # This is a JSON merge patch, which replaces whole lists.
        patch = three_way_merge(original=before, modified=after, current=before)
        flags = ["--type=merge"]
    else:
        patch = three_way(type(source), original=before, modified=after, current=before)
        patch = _without_element_order(patch)
        flags = []
    return _set_resources_command(source, changed) or patch_command(source, patch, *flags)


def _without_element_order(patch: Any) -> Any:
    """Returns a patch without its $setElementOrder directives, since the suggestions never reorder a list."""
    if isinstance(patch, dict):
        return {
            key: _without_element_order(value)
            for key, value in patch.items()
            if not key.startswith("$setElementOrder")
        }
    return [_without_element_order(each) for each in patch] if isinstance(patch, list) else patch


def _set_resources_command(source: "ObjectWithSpec", changed: "ObjectWithSpec") -> tuple[str, ...]:
    """Returns a `set resources` command if the sole change is to one container's resources, or else ()."""
    old = resources_in(spec_of(source))
    new = resources_in(spec_of(changed))
    name = next((name for name in new if new[name] != old[name]), WHOLE_POD)
    if (
        name == WHOLE_POD
        or edited(source, [lambda spec: resources_in(spec)[name].CopyFrom(new[name])]) != changed
    ):
        return ()
    flags = []
    for section in ("requests", "limits"):
        before = getattr(old[name], section)
        after = getattr(new[name], section)
        if pairs := [f"{key}={each.string}" for key, each in after.items() if before.get(key) != each]:
            flags.append(f"--{section}={','.join(sorted(pairs))}")
    # `-c` is needed only with several containers. `new` has one key for each container, plus WHOLE_POD.
    container = ("-c", name) if len(new) > 2 else ()
    return ("set", "resources", target_of(source), *container, *flags, "-n", source.metadata.namespace)
