"""Validates updates of a pod, whose spec is immutable except for a few fields.

The method is that of Kubernetes' ValidatePodUpdate: undo each allowed change in a copy of the new spec, and
report every difference from the old spec that remains.
"""

from typing import Literal

from orchestra.objects.codec import to_json
from orchestra.objects.copying import copy_field
from orchestra.objects.pods.fencing import AT_MOST_ONE, LONG_LEASE, is_fenced, needs_long_lease
from orchestra.objects.pods.isolation import DOCKER_OPTIONS
from orchestra.objects.validation.pod.known_annotations import validate_annotations_update
from orchestra.objects.validation.violations import FieldErrors
from orchestra.objects.workloads.stateful_sets import POD_NAME_LABEL
from orchestra.pb import core

_MUTABLE_FIELDS = (
    "`spec.containers[*].image`,`spec.initContainers[*].image`,`spec.activeDeadlineSeconds`,"
    "`spec.tolerations` (only additions to existing tolerations),"
    "`spec.terminationGracePeriodSeconds` (allow it to be set to 1 if it was previously negative)"
)
# At most this many changed fields are reported.
_PATHS_MAX = 20
_RevertedField = Literal["nodeName", "activeDeadlineSeconds", "terminationGracePeriodSeconds"]


def validate_pod_update(errors: FieldErrors, new: core.Pod, old: core.Pod) -> None:
    """Checks that only images, tolerations, deadlines and scheduling gates change.

    While a pod has scheduling gates, its node selector and node affinity may also be narrowed.
    """
    _validate_fencing_annotation(errors, new, old)
    if new.metadata.annotations != old.metadata.annotations:
        validate_annotations_update(errors, new.metadata.annotations, old.metadata.annotations)
        # Docker options are immutable like the spec that they extend. Pod Security relies on that.
        if new.metadata.annotations.get(DOCKER_OPTIONS) != old.metadata.annotations.get(DOCKER_OPTIONS):
            why = "may not be added, changed or removed: replace the pod"
            errors.forbidden(f"metadata.annotations[{DOCKER_OPTIONS}]", why)
    if new.spec == old.spec:
        return
    # The new spec without the changes that are allowed. It has to equal the old one.
    reverted = core.PodSpec()
    reverted.CopyFrom(new.spec)
    if old.spec.nodeName and new.spec.nodeName != old.spec.nodeName:
        errors.immutable("spec.nodeName", new.spec.nodeName)
    elif new.spec.nodeName != old.spec.nodeName:
        _forbid_change(errors, "spec.nodeName")
    _copy_scalar(reverted, old.spec, "nodeName")
    _validate_deadline(errors, new.spec, old.spec)
    _copy_scalar(reverted, old.spec, "activeDeadlineSeconds")
    if old.spec.terminationGracePeriodSeconds < 0 and new.spec.terminationGracePeriodSeconds == 1:
        _copy_scalar(reverted, old.spec, "terminationGracePeriodSeconds")
    _revert_images(errors, reverted, old.spec)
    _validate_tolerations_kept(errors, new.spec, old.spec)
    reverted.ClearField("tolerations")
    reverted.tolerations.extend(old.spec.tolerations)
    old_gates = {gate.name for gate in old.spec.schedulingGates}
    if all(gate.name in old_gates for gate in new.spec.schedulingGates):
        reverted.ClearField("schedulingGates")
        reverted.schedulingGates.extend(old.spec.schedulingGates)
    else:
        errors.forbidden("spec.schedulingGates", "only deletion is allowed, but found new scheduling gates")
        return
    if old_gates:
        _revert_node_selection(errors, reverted, old.spec)
    if reverted == old.spec:
        return
    for path in changed_paths(to_json(reverted), to_json(old.spec), "spec")[:_PATHS_MAX]:
        _forbid_change(errors, path)


def _forbid_change(errors: FieldErrors, path: str) -> None:
    why = f"pod updates may not change fields other than {_MUTABLE_FIELDS}"
    errors.with_kubernetes_path(path, "spec").forbidden(path, why)


def _revert_node_selection(errors: FieldErrors, reverted: core.PodSpec, old: core.PodSpec) -> None:
    """Checks that a gated pod's node selector and affinity are only narrowed. Undoes that in `reverted`."""
    if any(reverted.nodeSelector.get(key) != value for key, value in old.nodeSelector.items()):
        why = "only additions to spec.nodeSelector are allowed (no mutations or deletions)"
        errors.invalid("spec.nodeSelector", dict(reverted.nodeSelector), why)
    reverted.nodeSelector.clear()
    reverted.nodeSelector.update(old.nodeSelector)
    field = "requiredDuringSchedulingIgnoredDuringExecution"
    path = f"spec.affinity.nodeAffinity.{field}.nodeSelectorTerms"
    terms, old_terms = (
        getattr(spec.affinity.nodeAffinity, field).nodeSelectorTerms for spec in (reverted, old)
    )
    if old_terms and len(terms) != len(old_terms):
        errors.invalid(
            path, len(terms), "no additions/deletions to non-empty NodeSelectorTerms list are allowed"
        )
    for index, (term, old_term) in enumerate(zip(terms, old_terms, strict=False)):
        lists = ((term.matchExpressions, old_term.matchExpressions), (term.matchFields, old_term.matchFields))
        only_appends = all(new_list[: len(old_list)] == old_list[:] for new_list, old_list in lists)
        # An empty term matches no node, so an addition to it would widen the choice.
        fills_empty_term = term.ByteSize() and not old_term.ByteSize()
        if not only_appends or fills_empty_term:
            errors.invalid(f"{path}[{index}]", term, "only additions are allowed (no mutations or deletions)")
    copy_field("nodeAffinity", target=reverted.affinity, source=old.affinity)
    if reverted.affinity == old.affinity:
        # Protobuf distinguishes an empty message from an absent one, so copy the field's presence too.
        copy_field("affinity", target=reverted, source=old)


def _validate_fencing_annotation(errors: FieldErrors, new: core.Pod, old: core.Pod) -> None:
    """Forbids changes of a pod's fencing, because its node reads the annotations only when the pod starts."""
    if old.spec.nodeName and needs_long_lease(new) and not needs_long_lease(old):
        errors.forbidden(f"metadata.annotations[{LONG_LEASE}]", "may not be added to a pod that has a node")
    is_changed = new.metadata.annotations.get(AT_MOST_ONE) != old.metadata.annotations.get(AT_MOST_ONE)
    is_of_stateful_set = POD_NAME_LABEL in old.metadata.labels
    if is_changed and is_fenced(old) and is_of_stateful_set:
        errors.forbidden(f"metadata.annotations[{AT_MOST_ONE}]", "change it in the StatefulSet's template")


def _copy_scalar(target: core.PodSpec, source: core.PodSpec, field: _RevertedField) -> None:
    """Copies a scalar field, or clears it if `source` does not have it."""
    if source.HasField(field):
        setattr(target, field, getattr(source, field))
    else:
        target.ClearField(field)


def _validate_deadline(errors: FieldErrors, new: core.PodSpec, old: core.PodSpec) -> None:
    path = "spec.activeDeadlineSeconds"
    if not old.HasField("activeDeadlineSeconds"):
        return
    if not new.HasField("activeDeadlineSeconds"):
        errors.invalid(path, None, "must not update from a positive integer to nil value")
    elif new.activeDeadlineSeconds > old.activeDeadlineSeconds:
        errors.invalid(
            path,
            new.activeDeadlineSeconds,
            f"must be less than or equal to previous value {old.activeDeadlineSeconds}",
        )


def _revert_images(errors: FieldErrors, reverted: core.PodSpec, old: core.PodSpec) -> None:
    """Undoes the changes of images in `reverted`, and checks that no container is added or removed."""
    for field, containers, old_containers in (
        ("containers", reverted.containers, old.containers),
        ("initContainers", reverted.initContainers, old.initContainers),
    ):
        if len(containers) != len(old_containers):
            errors.forbidden(f"spec.{field}", "pod updates may not add or remove containers")
            del containers[:]
            containers.extend(old_containers)
            continue
        for container, old_container in zip(containers, old_containers, strict=True):
            if container.name == old_container.name:
                container.ClearField("image")
                if old_container.HasField("image"):
                    container.image = old_container.image
                elif not old_container.HasField("imagePullPolicy"):
                    # In Orchestra, a container without an image runs a program of the node. If this update
                    # adds an image, defaulting has also set imagePullPolicy, which is not the user's change.
                    container.ClearField("imagePullPolicy")


def _validate_tolerations_kept(errors: FieldErrors, new: core.PodSpec, old: core.PodSpec) -> None:
    """Checks that no toleration is removed or changed, except for its tolerationSeconds."""
    new_tolerations = {(each.key, each.operator, each.value, each.effect) for each in new.tolerations}
    for each in old.tolerations:
        if (each.key, each.operator, each.value, each.effect) not in new_tolerations:
            why = "existing toleration can not be modified except its tolerationSeconds"
            errors.forbidden("spec.tolerations", why)
            return


def changed_paths(new: object, old: object, path: str) -> list[str]:
    """Returns the innermost paths at which two JSON values differ. Both values are at `path`."""
    if isinstance(new, dict) and isinstance(old, dict):
        paths: list[str] = []
        for key in (*new, *(key for key in old if key not in new)):
            paths.extend(changed_paths(new.get(key), old.get(key), f"{path}.{key}"))
        return paths
    if isinstance(new, list) and isinstance(old, list) and len(new) == len(old):
        return [
            changed
            for index, (left, right) in enumerate(zip(new, old, strict=True))
            for changed in changed_paths(left, right, f"{path}[{index}]")
        ]
    return [path] if new != old else []
