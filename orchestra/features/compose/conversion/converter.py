"""Runs the steps that convert a Compose project to Kubernetes objects, and checks the result."""

from typing import Final

from orchestra.features.compose.conversion.checks.own_names import check_own_names
from orchestra.features.compose.conversion.claims import Claims
from orchestra.features.compose.conversion.containers import configure_container
from orchestra.features.compose.conversion.context import Context
from orchestra.features.compose.conversion.data.empty_starts import check_empty_starts
from orchestra.features.compose.conversion.data.saved_files import add_saved_files
from orchestra.features.compose.conversion.docker_api.details import add_details
from orchestra.features.compose.conversion.groups import group_services
from orchestra.features.compose.conversion.labels import PROJECT_LABEL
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
from orchestra.features.compose.project import Project
from orchestra.objects import kinds
from orchestra.objects.copying import copy_of
from orchestra.objects.kinds import ApiObject, kind_of
from orchestra.pb import core, meta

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


def convert(project: Project, target: Target, *, validates: bool = True) -> Conversion:
    """Converts a project. Problems are returned as notes, never raised. Equal inputs give equal objects.

    validates: also reports what the API server would refuse.
    """
    context = Context(project, target)
    if context.existing(kinds.NAMESPACE, context.namespace) is None:
        # It has no label of the project, so that nothing deletes it together with the claims in it.
        context.add(core.Namespace(metadata=meta.ObjectMeta(name=context.namespace)), ("name",))
    check_own_names(context)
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
    add_saved_files(context)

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
