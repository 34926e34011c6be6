"""The child process that converts one Compose file that was pasted into the dashboard.

`messages.py` describes its exchange with the master. In a process of its own, the conversion cannot stall the
master's event loop, can be killed, and leaves no code in the master's memory. The loader gets only the pasted
texts: no file of this machine, and no environment variable.
"""

import json
import os
import pickle
import secrets
import sys
import time
from collections.abc import Iterable, Mapping, Sequence
from dataclasses import replace
from typing import Final

from orchestra.features.compose import requests
from orchestra.features.compose.api.pasting.messages import (
    ClusterFacts,
    Plan,
    PlanNote,
    PlanRequest,
    PlanStep,
    Query,
)
from orchestra.features.compose.conversion.context import Context, object_key
from orchestra.features.compose.conversion.converter import convert
from orchestra.features.compose.conversion.data.pinning import pin_images
from orchestra.features.compose.conversion.labels import containers_of, namespace_of
from orchestra.features.compose.conversion.plans import plan_update
from orchestra.features.compose.conversion.result import Conversion, Level
from orchestra.features.compose.conversion.stopping import STOPPED, resume_patch
from orchestra.features.compose.conversion.target import (
    KINDS_IN_NAMESPACE,
    KINDS_OUTSIDE_NAMESPACE,
    ImageFacts,
    Target,
)
from orchestra.features.compose.loading import PASTED_TEXT_LIMITS, MemoryReader, load_project
from orchestra.features.compose.project import ComposeError, Problem, Project, render_key_path
from orchestra.objects import kinds
from orchestra.objects.codec.manifest import to_manifest
from orchestra.objects.generic.templates import template_of
from orchestra.objects.kinds import ApiObject, kind_of
from orchestra.objects.pods.start_order import NAMESPACE_LABEL, SERVICE_LABEL
from orchestra.pb import core

_FILE: Final = "compose.yaml"
# Compose names a project after its folder if nothing else names it. A pasted text has no folder, and two
# projects with one default name would overwrite each other. So a project with this name is refused.
_FOLDER: Final = "unnamed"
# A lower priority, so that the master comes first on a small machine.
_NICENESS: Final = 5


def load(request: PlanRequest) -> Project | Plan:
    """Returns the project, or a plan whose notes say why there is none."""
    texts = {_FILE: request.compose, ".env": request.env}
    # JSON can hold unpaired surrogates. The loader reports their bytes as an invalid encoding.
    files = {
        name: text.encode(errors="surrogatepass") for name, text in texts.items() if text or name == _FILE
    }
    try:
        project = _load_with_fallback_name(files, request.name)
    except ComposeError as error:
        return _plan_without_steps(
            [*_notes(Level.ERROR, error.problems), *_notes(Level.WARNING, error.warnings)]
        )
    if project.name == _FOLDER and not request.name:
        message = "enter a project name, or add a top-level `name` to the file"
        missing = PlanNote(level=Level.ERROR, file="", line=0, message=message, field="name")
        return _plan_without_steps([missing, *_notes(Level.WARNING, project.warnings)])
    if not project.model["services"]:
        advice = (
            ": activate a profile with the variable COMPOSE_PROFILES" if project.disabled_services else ""
        )
        return _plan_without_steps(
            _notes(Level.ERROR, [project.problem(("services",), f"no service would run{advice}")])
        )
    return project


def _load_with_fallback_name(files: Mapping[str, bytes], fallback: str) -> Project:
    """Loads the project under the name that its own texts give it, if any. Raises: ComposeError."""

    def load_as(name: str | None) -> Project:
        reader = MemoryReader(files, f"/{_FOLDER}")
        return load_project([_FILE], reader=reader, environment={}, name=name, limits=PASTED_TEXT_LIMITS)

    try:
        project = load_as(None)
    except ComposeError:
        # The file's `name` may be a variable that is not set.
        if not fallback:
            raise
        return load_as(fallback)
    return load_as(fallback) if fallback and project.name == _FOLDER else project


def query_for(project: Project, request: PlanRequest) -> Query:
    """Returns the question for the stored objects that concern a project."""
    namespace = request.namespace or namespace_of(project.name)
    return Query(
        namespace=namespace,
        kinds_inside=[kind.kind for kind in KINDS_IN_NAMESPACE],
        kinds_outside=[kind.kind for kind in KINDS_OUTSIDE_NAMESPACE],
        selector=f"{NAMESPACE_LABEL}={namespace}",
    )


def plan(project: Project, request: PlanRequest, facts: ClusterFacts) -> Plan:
    """Converts a project, and compares it with the stored objects."""
    messages = {kind.kind: kind for kind in kinds.KINDS}
    objects = [messages[kind].message.FromString(encoded) for kind, encoded in facts.objects]
    existing = [obj for obj in objects if not isinstance(obj, core.Node)]
    target = Target(
        namespace=request.namespace,
        nodes=[obj for obj in objects if isinstance(obj, core.Node)],
        existing=existing,
        foreign_claims=None,
        keeps_files=True,
        starts_empty=request.start_empty,
        images={
            reference: ImageFacts(settings["volumes"], settings["ports"], settings["health_test"])
            for reference, settings in request.images.items()
            if settings is not None
        },
        cluster_domain=facts.cluster_domain,
        salt=secrets.token_hex(16),
    )
    if request.salt:
        target = replace(target, salt=request.salt)
    converted = convert(project, target)
    # The browser reads the images by these references.
    references = {name: service.image for name, service in converted.services.items()}
    if request.images:
        converted = convert(project, _with_pinned_images(project, request, target, references))
    notes = _notes(Level.WARNING, project.warnings)
    if request.name not in ("", project.name):
        message = f"the file names its project {project.name}, so the name {request.name} is not used"
        notes += _notes(Level.WARNING, [project.problem(("name",), message)])
    for note in converted.notes:
        notes += _notes(note.level, [note.problem])
    result = _plan_without_steps(notes)
    result["project"] = project.name
    result["namespace"] = converted.namespace
    own = Context(project, target).own_existing()
    templates = filter(None, map(template_of, own))
    result["exists"] = bool(own)
    result["leaves_data"] = converted.leaves_data
    result["deployed_services"] = sorted(
        {origin.service for each in templates for origin in containers_of(each).values()}
    )
    if converted.has_errors:
        return result
    # As with `orchestra compose up`, a service that has exited runs again.
    update = plan_update(converted, existing, remove_orphans=request.remove_orphans, rerun_completed=True)
    result["orphans"] = list(update.orphans)
    result["notes"] += [
        PlanNote(level=Level.ERROR, file="", line=0, message=each) for each in update.conflicts
    ]
    if update.conflicts:
        return result
    deleted = set(map(object_key, update.delete_before))
    remaining = {object_key(obj): obj for obj in existing if object_key(obj) not in deleted}
    result["delete_before"] = [_deletion(obj) for obj in update.delete_before]
    result["apply"] = [_application(obj, remaining.get(object_key(obj))) for obj in converted.objects]
    _add_starts(result["apply"], converted.objects, existing)
    result["delete_after"] = [_deletion(obj) for obj in update.delete_after]
    _report_unknown_images(result, project, converted, request, references)
    return result


def _with_pinned_images(
    project: Project, request: PlanRequest, target: Target, references: Mapping[str, str]
) -> Target:
    """Pins the services whose images the browser has read, unless each new pod is to pull the newest one."""
    digests = {}
    facts = dict(target.images)
    for name, reference in references.items():
        settings = request.images.get(reference)
        policy = project.model["services"][name].get("pull_policy", "missing")
        is_kept = policy in ("missing", "if_not_present", "never")
        if settings is not None and settings.get("digest") and is_kept and "@" not in reference:
            digests[name] = settings["digest"]
            facts[f"{reference}@{digests[name]}"] = facts[reference]
    return pin_images(project, replace(target, images=facts), digests)


def _report_unknown_images(
    result: Plan,
    project: Project,
    converted: Conversion,
    request: PlanRequest,
    references: Mapping[str, str],
) -> None:
    """Lists the images that the browser has yet to read, and refuses an unreadable image."""
    unchanged = [
        obj
        for obj, step in zip(converted.objects, result["apply"], strict=True)
        if step["verb"] == "unchanged" and template_of(obj) is not None
    ]
    unchanged_labels = {obj.metadata.labels[SERVICE_LABEL] for obj in unchanged}
    for name, service in converted.services.items():
        reference = references[name]
        if request.images.get(reference) is not None:
            continue
        if reference not in request.images:
            if reference not in result["unread_images"]:
                result["unread_images"].append(reference)
            if project.model["services"][name].get("pull_policy") == "never":
                result["unpulled_images"].append(reference)
        elif service.label not in unchanged_labels:
            message = "cannot be checked for VOLUME instructions, so an update might erase the service's data"
            result["notes"] += _notes(Level.ERROR, [project.problem(("services", name, "image"), message)])
            result.update({"delete_before": [], "apply": [], "delete_after": []})


def _plan_without_steps(notes: list[PlanNote]) -> Plan:
    return Plan(
        project="",
        namespace="",
        exists=False,
        deployed_services=[],
        notes=notes,
        orphans=[],
        leaves_data=False,
        unread_images=[],
        unpulled_images=[],
        delete_before=[],
        apply=[],
        delete_after=[],
    )


def _notes(level: Level, problems: Iterable[Problem]) -> list[PlanNote]:
    return [
        PlanNote(
            level=level,
            file=each.location.file,
            line=each.location.line,
            message=f"{render_key_path(each.path)}: {each.message}" if each.path else each.message,
        )
        for each in problems
    ]


def _deletion(obj: ApiObject) -> PlanStep:
    return PlanStep(verb="delete", object=_identity(obj))


def _identity(obj: ApiObject) -> dict[str, object]:
    kind = kind_of(obj)
    metadata = {"namespace": obj.metadata.namespace, "name": obj.metadata.name, "uid": obj.metadata.uid}
    return {"apiVersion": kind.api_version, "kind": kind.kind, "metadata": metadata}


def _add_starts(
    steps: Sequence[PlanStep], objects: Sequence[ApiObject], existing: Sequence[ApiObject]
) -> None:
    """Adds the patches that start stopped containers to the steps of their workloads."""
    stored = {object_key(obj): obj for obj in existing}
    awaited = {obj.metadata.name for obj in objects if template_of(obj) is not None}
    for obj, step in zip(objects, steps, strict=True):
        if template_of(obj) is None:
            continue
        old = stored.get(object_key(obj), obj)
        before = requests.release_patches(old, requests.stopped_containers(old))
        after = requests.start_patches(
            obj, requests.container_names(obj, ()), existing, awaited, time.time_ns()
        )
        if before or after:
            step["verb"] = "start" if step["verb"] == "unchanged" else step["verb"]
            step["patches_before"] = [{"object": _identity(each.obj), "patch": each.body} for each in before]
            step["patches_after"] = [{"object": _identity(each.obj), "patch": each.body} for each in after]


def _application(obj: ApiObject, stored: ApiObject | None) -> PlanStep:
    manifest = to_manifest(obj, fill_required=False)
    if stored is None:
        return PlanStep(verb="create", object=manifest)
    if STOPPED in stored.metadata.annotations:
        return PlanStep(verb="start", object=manifest, patch=resume_patch(stored, keeps_replicas=True))
    return PlanStep(
        verb="unchanged" if _is_part_of(manifest, to_manifest(stored)) else "update", object=manifest
    )


def _is_part_of(wanted: object, stored: object) -> bool:
    """Whether a stored JSON value has all of a wanted one. It may have further keys, such as defaults."""
    if isinstance(wanted, dict) and isinstance(stored, dict):
        return all(_is_part_of(value, stored.get(key)) for key, value in wanted.items())
    if isinstance(wanted, list) and isinstance(stored, list):
        return len(wanted) == len(stored) and all(map(_is_part_of, wanted, stored))
    # The store leaves out some empty values.
    return wanted == stored or (stored is None and not wanted)


def main() -> None:
    """Answers one request on standard input and output."""
    os.nice(_NICENESS)
    request: PlanRequest = pickle.load(sys.stdin.buffer)
    loaded = load(request)
    if isinstance(loaded, Project):
        print(json.dumps(query_for(loaded, request)), flush=True)
        print(json.dumps(plan(loaded, request, pickle.load(sys.stdin.buffer))))
    else:
        print(f"\n{json.dumps(loaded)}")


if __name__ == "__main__":
    main()
