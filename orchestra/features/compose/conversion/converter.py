"""Runs the steps that convert a Compose project to Kubernetes objects, and checks the result."""

import posixpath
import re
import stat
from collections.abc import Iterator, Mapping
from difflib import SequenceMatcher
from typing import Final

from orchestra.features.compose.conversion.claims import Claims
from orchestra.features.compose.conversion.containers import configure_container
from orchestra.features.compose.conversion.context import Context
from orchestra.features.compose.conversion.data.empty_starts import check_empty_starts
from orchestra.features.compose.conversion.data.folders import present_folder
from orchestra.features.compose.conversion.docker_api.details import add_details
from orchestra.features.compose.conversion.extension import EXTENSION, volume_extension
from orchestra.features.compose.conversion.groups import group_services
from orchestra.features.compose.conversion.labels import DATA_LABEL, PERMANENT, VOLUME, dns_name
from orchestra.features.compose.conversion.locations import Locations
from orchestra.features.compose.conversion.mounts import add_mounts
from orchestra.features.compose.conversion.networks import add_networks
from orchestra.features.compose.conversion.options import set_docker_options
from orchestra.features.compose.conversion.placement import add_constraints, place_data
from orchestra.features.compose.conversion.pods import assemble_pod, configure_pod
from orchestra.features.compose.conversion.result import Conversion, Level
from orchestra.features.compose.conversion.services import add_services
from orchestra.features.compose.conversion.target import Target
from orchestra.features.compose.conversion.unapplied import report_unapplied
from orchestra.features.compose.conversion.workloads import add_workloads
from orchestra.features.compose.project import KeyPath, Project
from orchestra.features.compose.project_files import FilesOrigin, store_files
from orchestra.features.ingress.model.https import CERTIFICATE
from orchestra.objects import kinds, names
from orchestra.objects.copying import copy_of
from orchestra.objects.exposure.verdicts import EXPOSURE
from orchestra.objects.kinds import ApiObject, kind_of
from orchestra.objects.network.sign_in import SIGN_IN, SIGN_IN_TTL
from orchestra.objects.own_names.usages import Form, Usage, is_own_key
from orchestra.objects.pods.start_order import PROJECT_LABEL
from orchestra.pb import core, meta, storage
from orchestra.pb.copies_v1_pb2 import SmallFile

# These kinds are applied before the workloads, in this order, so that a pod finds all that it needs.
_APPLIED_FIRST: Final = (
    "Namespace",
    "PersistentVolume",
    "PersistentVolumeClaim",
    "ConfigMap",
    "Secret",
    "NetworkPolicy",
    "Service",
    "Ingress",
)
_PLACES: Final = "a service, a volume or a bind mount"
_SIMILARITY_MIN: Final = 0.9
_SIGN_IN_ADVICE: Final = (
    f"it is an annotation of an Ingress. Give the service `{EXTENSION}: {{host: NAME, exposure: private}}`, "
    f"and then run `orchestra annotate ingress SERVICE {SIGN_IN}=...`"
)
_ADVICE: Final = {
    EXPOSURE: f"give the service `{EXTENSION}: {{exposure: private}}`, or `public`",
    CERTIFICATE: f"give the service `{EXTENSION}: {{host: NAME, certificate: ISSUER}}`",
    SIGN_IN: _SIGN_IN_ADVICE,
    SIGN_IN_TTL: _SIGN_IN_ADVICE,
}
# A Secret holds 1 MiB, and the index needs some of that.
_BYTES_MAX: Final = 900 << 10
_FILES_MAX: Final = 200
_STANDARD_INPUT: Final = "-"


def convert(project: Project, target: Target, *, validates: bool = True) -> Conversion:
    """Converts a project. Problems are returned as notes, never raised. Equal inputs give equal objects.

    validates: also reports what the API server would refuse.
    """
    context = Context(project, target)
    if context.existing(kinds.NAMESPACE, context.namespace) is None:
        # It has no label of the project, so that nothing deletes it together with the claims in it.
        context.add(core.Namespace(metadata=meta.ObjectMeta(name=context.namespace)), ("name",))
    _check_own_names(context)
    report_unapplied(context)
    groups = group_services(context)
    for group in groups:
        for member in group.members:
            configure_container(context, group, member)
            set_docker_options(context, group, member)
        configure_pod(context, group)
        add_constraints(context, group)

    claims = Claims(context)
    locations = Locations(context, claims.stored.keys())
    add_mounts(context, groups, claims, locations)
    place_data(context, groups, claims, locations)
    check_empty_starts(context, groups, claims, locations)
    locations.add_config_map()

    published = add_services(context, groups)
    add_networks(context, groups, published)
    for group in groups:
        assemble_pod(context, group)
        add_details(context, group)
    services = add_workloads(context, groups)
    _add_saved_files(context)

    _check_ownership(context)
    # After an error, validation would only report its consequences.
    if validates and all(note.level is not Level.ERROR for note in context.notes):
        _validate(context)
    objects = sorted((obj for obj, _ in context.objects.values()), key=_apply_order)
    notes = sorted(context.notes, key=lambda note: (note.problem.location, str(note)))
    return Conversion(
        project.name,
        context.namespace,
        objects,
        notes,
        services,
        project.disabled_services,
        context.local_folders,
        context.leaves_data,
    )


def _apply_order(obj: ApiObject) -> int:
    kind = kind_of(obj).kind
    return _APPLIED_FIRST.index(kind) if kind in _APPLIED_FIRST else len(_APPLIED_FIRST)


def _check_ownership(context: Context) -> None:
    """Refuses to overwrite an object that does not belong to the project."""
    for obj, path in context.objects.values():
        if obj.metadata.namespace != context.namespace:
            continue
        stored = context.existing(kind_of(obj), obj.metadata.name)
        if stored is not None and not context.owns(stored):
            other = stored.metadata.labels.get(PROJECT_LABEL)
            owner = f"belongs to the project {other}" if other else "does not belong to this project"
            context.error(
                path,
                f"the {kind_of(obj).kind} {obj.metadata.name} in the namespace {context.namespace} {owner}: "
                "delete it, or choose another namespace with -n",
            )


def _validate(context: Context) -> None:
    """Validates the objects as the API server will, so that no project is applied only in part."""
    from orchestra.objects.generic.defaults import set_defaults
    from orchestra.objects.generic.lifecycle import prepare_create
    from orchestra.objects.generic.validation import validate_create

    for obj, path in list(context.objects.values()):
        trial = copy_of(obj)
        set_defaults(trial)
        for violation in validate_create(
            prepare_create(trial, now_ns=0, uid="0", name_suffix=""), compiles=False
        ):
            context.error(
                path, f"gives an invalid {kind_of(obj).kind}: {violation.path}: {violation.message}"
            )


def _check_own_names(context: Context) -> None:
    for path, section in _sections(context.project.model, ()):
        has_names = path[-1:] in (("labels",), ("annotations",))
        for key in section:
            if _resembles_extension(key, path):
                _check_extension(context, section, (*path, key))
            elif has_names and is_own_key(key):
                why = _problem_of(path, key, str(section[key]))
                if why:
                    context.error((*path, key), why)


def _sections(value: object, path: KeyPath) -> Iterator[tuple[KeyPath, Mapping[str, object]]]:
    """Yields the mappings of the model, without those in extensions, which may be anchors for any place."""
    if isinstance(value, list):
        for index, item in enumerate(value):
            yield from _sections(item, (*path, index))
    elif isinstance(value, dict):
        yield path, value
        for key, member in value.items():
            # The second step of a path is the name of a service or of another resource.
            if not key.startswith("x-") or len(path) == 1:
                yield from _sections(member, (*path, key))


def _resembles_extension(key: str, path: KeyPath) -> bool:
    word = key.lower().replace("_", "-")
    if not word.startswith("x") or path[-1:] == ("environment",):
        return False
    # At the top, a key such as `x-orchestra-defaults` holds an anchor.
    has_suffix = bool(path) and re.match(f"{EXTENSION}[^a-z]", word) is not None
    return has_suffix or SequenceMatcher(None, word[:64], EXTENSION).ratio() >= _SIMILARITY_MIN


def _check_extension(context: Context, section: Mapping[str, object], path: KeyPath) -> None:
    match path[:-1]:
        case ("services" | "volumes", _):
            is_placed = True
        case ("services", _, "volumes", _):
            is_placed = section["type"] == "bind"
        case _:
            is_placed = False
    if not is_placed:
        context.error(path, f"has no effect here: the key {EXTENSION} belongs directly to {_PLACES}")
    elif path[-1] != EXTENSION:
        context.error(path, f'unknown key, did you mean "{EXTENSION}"?')
    elif path[0] == "volumes":
        # A volume that needs no claim is checked too.
        volume_extension(context, section, path[:-1])


def _problem_of(path: KeyPath, key: str, value: str) -> str:
    """Returns why an entry of the `labels` or `annotations` at `path` has no effect, or ""."""
    from orchestra.objects.own_names.problems import meant_name, problem_of

    if advice := _ADVICE.get(key):
        return f"has no effect here: {advice}"
    meant = meant_name(key)
    if advice := _ADVICE.get(meant):
        return f'Orchestra has no such name, and "{meant}" has no effect here: {advice}'
    match path[:-1]:
        case ("services", _):
            kind = "Pod"
        case ("services", _, "deploy"):
            kind = "Deployment"
        case ("volumes", _) | ("services", _, "volumes", _, "volume"):
            kind = "PersistentVolumeClaim"
        case ("services", _, "build"):
            # The names of images pass.
            kind = ""
        case _:
            kind = str(path[0]).removesuffix("s").capitalize()
    form: Form = "label" if path[-1] == "labels" and names.label_value(value) is None else "annotation"
    why = problem_of(Usage("", form, kind, key, value))
    if (
        why
        and form == "label"
        and not problem_of(Usage("", "annotation", kind, key, value))
        and kind == "Pod"
    ):
        return "has no effect as a label: put it under the service's `annotations`"
    return why


def _add_saved_files(context: Context) -> None:
    """Call it after all other objects are added."""
    if not context.target.keeps_files:
        return
    files: list[SmallFile] = []
    for file in _files(context):
        if sum(len(each.content) for each in (*files, file)) > _BYTES_MAX or len(files) == _FILES_MAX:
            context.warn(("services",), f"backups do not save {file.path}: the project's files are too large")
        else:
            files.append(file)
    secret = core.Secret(metadata=context.metadata(f"{dns_name(context.project.name)}-compose-files"))
    # After `down`, the files stay as long as the data that they describe.
    kept = {obj.metadata.labels.get(DATA_LABEL) for obj, _ in context.objects.values()}
    if any(isinstance(obj, storage.PersistentVolumeClaim) for obj, _ in context.objects.values()):
        kept.add(VOLUME)
    if label := next((each for each in (PERMANENT, VOLUME) if each in kept), ""):
        secret.metadata.labels[DATA_LABEL] = label
    origin = None
    if context.target.files is not None and _STANDARD_INPUT not in context.project.contents:
        folder = present_folder(context)
        origin = FilesOrigin(folder.path, folder.machine, is_node=bool(context.target.local_nodes))
    store_files(secret, files, origin)
    context.add(secret, ("name",))


def _files(context: Context) -> Iterator[SmallFile]:
    project = context.project
    disk = context.target.files
    top = project.directory.replace("\\", "/").rstrip("/") + "/"
    for path in dict.fromkeys([*project.contents, *project.named_files]):
        name = "compose.yaml" if path == _STANDARD_INPUT else path.replace("\\", "/").removeprefix(top)
        file = SmallFile(path=posixpath.normpath(name).encode(errors="replace").decode(), mode=0o600)
        content = project.contents.get(path)
        if disk is not None and path != _STANDARD_INPUT:
            try:
                info = disk.stat(path)
                # A password manager supplies `.env` as a named pipe, to keep it off the disk.
                if not stat.S_ISREG(info.mode):
                    continue
                content = disk.read(path, _BYTES_MAX + 1) if content is None else content
            except OSError:
                # Only services that do not run need it, or the conversion has reported it.
                continue
            file.mode = stat.S_IMODE(info.mode) if info.has_permissions else file.mode
            file.uid, file.gid = info.owner or (0, 0)
        if content is not None:
            file.content = content
            yield file
