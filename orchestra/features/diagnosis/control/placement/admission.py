"""Applies admission to a pod that does not exist yet, so that `orchestra why` can simulate its scheduling.

Admission changes where a pod fits: it adds default requests, tolerations and a priority. Where possible, this
module asks the API for a dry run. Otherwise it applies the built-in admission plugins locally.
"""

from hashlib import sha256
from typing import Final

from orchestra.base.errors import ApiError, BadRequest, Forbidden, Invalid, NotFound, invalid
from orchestra.features.diagnosis.control.placement.cluster_reader import ClusterReader
from orchestra.objects import kinds
from orchestra.objects.generic.defaults import with_defaults
from orchestra.objects.generic.lifecycle import prepare_create
from orchestra.objects.generic.validation import validate_create
from orchestra.objects.kinds import ApiObject, ObjectT, kind_of
from orchestra.objects.pods.admission import default_tolerations, priorities, runtime_classes
from orchestra.objects.pods.admission.exemptions import EXEMPT_SETTINGS
from orchestra.objects.policies import limit_ranges
from orchestra.pb import core, meta

_NO_DRY_RUN: Final = (
    "No dry run was possible, because {}. Defaults, LimitRanges, priority classes and runtime classes "
    "are applied here, but webhooks and admission policies are not."
)


def is_denied(error: ApiError) -> bool:
    """Whether an error means that the user lacks a permission, and not that admission rejects the object."""
    # The authorizer's message has the form: User "NAME" cannot VERB resource ...
    return isinstance(error, Forbidden) and '" cannot ' in error.message


def validate_locally(obj: ObjectT) -> ObjectT:
    """Defaults and validates a new object as the API would, without sending a request. Raises: Invalid."""
    # The time, the uid and the suffix for a generateName are placeholders, since nothing is stored. A Job
    # has its uid in labels, so that must be a valid value for one.
    uid = sha256(kinds.name_of(obj).encode()).hexdigest()[:32]
    prepared = prepare_create(with_defaults(obj), now_ns=0, uid=uid, name_suffix="xxxxx")
    if violations := validate_create(prepared):
        raise invalid(kind_of(obj).kind, obj.metadata.name, violations)
    return prepared


def is_excused(workload: ApiObject) -> bool:
    """Whether a stored workload's controller may create pods that admission would refuse to a user."""
    if not workload.metadata.resourceVersion:
        # It is only in a manifest.
        return False
    return EXEMPT_SETTINGS in workload.metadata.annotations or bool(validate_create(workload))


async def admit_draft(
    reader: ClusterReader, draft: core.Pod, *, may_write: bool, is_of_excused: bool
) -> tuple[core.Pod, str]:
    """Returns a draft as the API would store it, and the reason if admission rejects it, or "".

    `may_write` allows a dry-run create. Without it, only read requests are sent. Raises: Invalid.
    """
    metadata = draft.metadata
    refusal = ""
    pod = core.Pod(
        spec=draft.spec,
        metadata=meta.ObjectMeta(namespace=metadata.namespace, generateName=f"{metadata.name}-"),
    )
    pod.metadata.labels.update(metadata.labels)
    pod.metadata.annotations.update(metadata.annotations)
    if missing_dependency := await _unapplied_dependency(reader, pod):
        reader.note(_NO_DRY_RUN.format(missing_dependency))
    elif is_of_excused:
        reader.note(_NO_DRY_RUN.format("the workload has settings that only its controller may give a pod"))
    elif may_write:
        try:
            return await reader.access.client.create(pod, dry_run=True), ""
        except (Forbidden, NotFound, BadRequest, Invalid) as error:
            if is_denied(error):
                reader.note(_NO_DRY_RUN.format("you may not create pods"))
            elif isinstance(error, NotFound):
                reader.note(_NO_DRY_RUN.format(error.message))
            elif "exceeded quota" not in error.message:
                # A quota error is ignored, since it may be wrong: the dry run counts the old pods that a
                # rollout would delete first. The scheduling simulation checks the quotas itself.
                refusal = error.message.split(" is forbidden: ", 1)[-1]
    try:
        await _admit_locally(reader, pod, keeps_policy=is_of_excused)
    except Forbidden as error:
        refusal = refusal or error.message.split(" is forbidden: ", 1)[-1]
    ranges = await reader.with_manifests(kinds.LIMIT_RANGE, metadata.namespace)
    # `with_defaults` applies the API's field defaults, and `limit_ranges.with_defaults` the LimitRanges'
    # default requests and limits.
    pod = limit_ranges.with_defaults(with_defaults(pod), [with_defaults(each) for each in ranges])
    return prepare_create(pod, now_ns=0, uid="", name_suffix=""), refusal


async def _unapplied_dependency(reader: ClusterReader, pod: core.Pod) -> str:
    """Returns a message such as "namespace/shop is not applied yet", or "" if a dry run can be used.

    A dry run would be wrong if the pod's admission depends on an object that exists only in the manifests.
    """
    spec = pod.spec
    namespace = pod.metadata.namespace
    referenced_names = {
        kinds.NAMESPACE: namespace,
        kinds.PRIORITY_CLASS: spec.priorityClassName,
        kinds.RUNTIME_CLASS: spec.runtimeClassName,
        kinds.SERVICE_ACCOUNT: spec.serviceAccountName,
    }
    for obj in reader.manifests:
        kind = kind_of(obj)
        metadata = obj.metadata
        applies_to_all_pods = kind is kinds.LIMIT_RANGE or (
            isinstance(obj, kinds.PRIORITY_CLASS.message) and obj.globalDefault
        )
        if (applies_to_all_pods or referenced_names.get(kind) == metadata.name) and metadata.namespace in (
            "",
            namespace,
        ):
            stored = {each.metadata.name for each in await reader.stored(kind, metadata.namespace)}
            if metadata.name not in stored and reader.may_list(kind):
                return f"{kind.singular}/{metadata.name} is not applied yet"
    return ""


async def _admit_locally(reader: ClusterReader, pod: core.Pod, *, keeps_policy: bool) -> None:
    """Applies default tolerations, the priority class and the runtime class in place. Raises: Forbidden."""
    default_tolerations.add_defaults(pod, old=None)
    classes = {each.metadata.name: each for each in await reader.with_manifests(kinds.PRIORITY_CLASS)}
    name = pod.spec.priorityClassName
    priority_class = (
        (classes | priorities.SYSTEM_CLASSES).get(name) if name else priorities.default_of(classes.values())
    )
    # `priorities.admit` and `runtime_classes.admit` reject a pod that names a class if they get None for it.
    # So they are skipped if the class was not found only because the user may not list its kind.
    if priority_class is not None or reader.may_list(kinds.PRIORITY_CLASS):
        priorities.admit(pod, priority_class, keeps_policy=keeps_policy and priority_class is None)
    elif name:
        reader.note("You may not list priorityclasses, so the pod's priority counts as 0.")
    if name := pod.spec.runtimeClassName:
        runtimes = {each.metadata.name: each for each in await reader.with_manifests(kinds.RUNTIME_CLASS)}
        if name in runtimes or reader.may_list(kinds.RUNTIME_CLASS):
            runtime_classes.admit(pod, runtimes.get(name))
        else:
            reader.note("You may not list runtimeclasses, so the pod's runtime class has no effect here.")
