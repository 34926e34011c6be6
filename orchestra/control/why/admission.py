"""Gives a pod that does not exist yet what admission would give it, by a dry run where that is possible."""

from typing import Final

from orchestra.base.errors import ApiError, BadRequest, Forbidden, Invalid, NotFound, invalid
from orchestra.control.why.cluster_reader import Reading
from orchestra.objects import kinds
from orchestra.objects.generic.defaults import with_defaults
from orchestra.objects.generic.lifecycle import prepare_create
from orchestra.objects.generic.validation import validate_create
from orchestra.objects.kinds import ObjectT, kind_of
from orchestra.objects.pods.admission import default_tolerations, priorities, runtime_classes
from orchestra.objects.policies import limit_ranges
from orchestra.pb import core, meta

_NO_DRY_RUN: Final = (
    "No dry run was possible, because {}. Defaults, LimitRanges, priority classes and runtime classes "
    "are applied here, but webhooks and admission policies are not."
)


def is_denied(error: ApiError) -> bool:
    """Whether the user lacks the right for a request, as opposed to admission refusing its object."""
    return isinstance(error, Forbidden) and '" cannot ' in error.message


def checked_here(obj: ObjectT) -> ObjectT:
    """Returns a new object with its defaults, without asking a master. Raises: Invalid."""
    made = prepare_create(with_defaults(obj), now_ns=0, uid=f"new/{kinds.name_of(obj)}", name_suffix="xxxxx")
    if violations := validate_create(made):
        raise invalid(kind_of(obj).kind, obj.metadata.name, violations)
    return made


async def admitted(reading: Reading, draft: core.Pod, *, may_write: bool) -> tuple[core.Pod, str]:
    """Returns a new pod as it would be stored, and why admission refuses it or "". Raises: Invalid."""
    its = draft.metadata
    refusal = ""
    pod = core.Pod(
        spec=draft.spec, metadata=meta.ObjectMeta(namespace=its.namespace, generateName=f"{its.name}-")
    )
    pod.metadata.labels.update(its.labels)
    pod.metadata.annotations.update(its.annotations)
    if why := await _needs_manifest(reading, pod):
        reading.note(_NO_DRY_RUN.format(why))
    elif may_write:
        try:
            return await reading.session.client.create(pod, dry_run=True), ""
        except (Forbidden, NotFound, BadRequest, Invalid) as error:
            if is_denied(error):
                reading.note(_NO_DRY_RUN.format("you may not create pods"))
            elif isinstance(error, NotFound):
                reading.note(_NO_DRY_RUN.format(error.message))
            elif "exceeded quota" not in error.message:
                # The rehearsal charges quotas itself, because old pods may leave first.
                refusal = error.message.split(" is forbidden: ", 1)[-1]
    try:
        await _admit_here(reading, pod)
    except Forbidden as error:
        refusal = refusal or error.message.split(" is forbidden: ", 1)[-1]
    ranges = await reading.written(kinds.LIMIT_RANGE, its.namespace)
    pod = limit_ranges.with_defaults(with_defaults(pod), [with_defaults(each) for each in ranges])
    return prepare_create(pod, now_ns=0, uid="", name_suffix=""), refusal


async def _needs_manifest(reading: Reading, pod: core.Pod) -> str:
    """Says which object of the manifests admission would need, although it is not applied yet, or ""."""
    spec = pod.spec
    namespace = pod.metadata.namespace
    named = {
        kinds.NAMESPACE: namespace,
        kinds.PRIORITY_CLASS: spec.priorityClassName,
        kinds.RUNTIME_CLASS: spec.runtimeClassName,
        kinds.SERVICE_ACCOUNT: spec.serviceAccountName,
    }
    for obj in reading.manifests:
        kind = kind_of(obj)
        its = obj.metadata
        applies = kind is kinds.LIMIT_RANGE or (
            isinstance(obj, kinds.PRIORITY_CLASS.message) and obj.globalDefault
        )
        if (applies or named.get(kind) == its.name) and its.namespace in ("", namespace):
            stored = {each.metadata.name for each in await reading.stored(kind, its.namespace)}
            if its.name not in stored and reading.may_list(kind):
                return f"{kind.singular}/{its.name} is not applied yet"
    return ""


async def _admit_here(reading: Reading, pod: core.Pod) -> None:
    default_tolerations.add_defaults(pod, None)
    classes = {each.metadata.name: each for each in await reading.written(kinds.PRIORITY_CLASS)}
    name = pod.spec.priorityClassName
    found = (
        (classes | priorities.SYSTEM_CLASSES).get(name) if name else priorities.default_of(classes.values())
    )
    if found is not None or reading.may_list(kinds.PRIORITY_CLASS):
        priorities.admit(pod, found)
    elif name:
        reading.note("You may not list priorityclasses, so the pod's priority counts as 0.")
    if name := pod.spec.runtimeClassName:
        runtimes = {each.metadata.name: each for each in await reading.written(kinds.RUNTIME_CLASS)}
        if name in runtimes or reading.may_list(kinds.RUNTIME_CLASS):
            runtime_classes.admit(pod, runtimes.get(name))
        else:
            reading.note("You may not list runtimeclasses, so the pod's runtime class has no effect here.")
