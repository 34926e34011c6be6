"""The strategy for DaemonSet."""

from collections.abc import Iterator, Sequence
from typing import TYPE_CHECKING

from orchestra.base.errors import Violation
from orchestra.objects import intstr
from orchestra.objects.defaults import set_if_absent, set_if_empty, set_pod_spec_defaults
from orchestra.objects.kinds import POD
from orchestra.objects.printers.ages import age
from orchestra.objects.printers.description import Description
from orchestra.objects.printers.labels import container_cells, labels_text, selector_text
from orchestra.objects.strategies.strategy import RelatedQuery, WorkloadStrategy
from orchestra.objects.validation.violations import FieldErrors
from orchestra.pb import apps

if TYPE_CHECKING:
    from orchestra.pb import core

DOCS = {
    "DaemonSet": {
        "": "Keeps one pod running on each node that its template allows.",
        "spec": "The pods, and how they are replaced when the template changes.",
        "status": "How many nodes have their pod.",
    },
    "DaemonSetSpec": {
        "": "The pods, and how they are replaced when the template changes.",
        "minReadySeconds": "How long a new pod must be ready to count as available. Default 0.",
        "revisionHistoryLimit": "How many old revisions are kept for a rollback. Default 10.",
        "selector": "Selects the daemon set's pods. It must match the template's labels, and cannot change.",
        "template": "The template of the pods. Its nodeSelector, node affinity and tolerations choose the "
        "nodes. Changing it starts a rollout.",
        "updateStrategy": "How new pods replace old ones.",
    },
    "DaemonSetUpdateStrategy": {
        "": "How new pods replace old ones.",
        "rollingUpdate": "The limits of a rolling update.",
        "type": "RollingUpdate (the default) updates a few nodes at a time; OnDelete replaces only pods that "
        "are deleted.",
    },
    "RollingUpdateDaemonSet": {
        "": "The limits of a rolling update. Exactly one of maxSurge and maxUnavailable must be 0.",
        "maxSurge": "How many nodes may start the new pod beside the old one: a number, or a percentage, "
        "rounded up. Default 0.",
        "maxUnavailable": "How many nodes may have no available pod: a number, or a percentage, rounded up. "
        "Default 1.",
    },
    "DaemonSetStatus": {
        "": "How many nodes have their pod.",
        "collisionCount": "Never set, because a new revision simply takes the first unused name.",
        "conditions": "ReplicaFailure, if pods cannot be created or deleted, or keep failing.",
        "currentNumberScheduled": "Nodes that should run a pod and have one.",
        "desiredNumberScheduled": "Nodes that should run a pod.",
        "numberAvailable": "Nodes whose pod has been ready for minReadySeconds.",
        "numberMisscheduled": "Nodes that have a pod, although a new pod would not be placed there.",
        "numberReady": "Nodes whose pod is ready.",
        "numberUnavailable": "Nodes whose pod is missing or not available.",
        "observedGeneration": "The latest generation that the controller has processed.",
        "updatedNumberScheduled": "Nodes whose pod uses the current template.",
    },
}
# This label of a pod holds the metadata.generation that its DaemonSet had when the pod was created.
GENERATION_LABEL = "pod-template-generation"
# This annotation of a DaemonSet starts at 1, and is incremented whenever the pod template changes. It exists
# only because Kubernetes has it. Orchestra's controller does not read it.
_TEMPLATE_GENERATION = "deprecated.daemonset.template.generation"
_ROLLING_UPDATE_PATH = "spec.updateStrategy.rollingUpdate"


class DaemonSetStrategy(WorkloadStrategy[apps.DaemonSet]):
    """Behaves like Kubernetes' SetDefaults_DaemonSet and ValidateDaemonSetSpec."""

    columns = ("NAME", "DESIRED", "CURRENT", "READY", "UP-TO-DATE", "AVAILABLE", "NODE SELECTOR", "AGE")
    wide_columns = ("CONTAINERS", "IMAGES", "SELECTOR")
    docs = DOCS

    def set_defaults(self, obj: apps.DaemonSet) -> None:
        strategy = obj.spec.updateStrategy
        set_if_absent(obj.spec, "revisionHistoryLimit", 10)
        set_if_empty(strategy, "type", "RollingUpdate")
        if strategy.type == "RollingUpdate":
            if not strategy.rollingUpdate.HasField("maxUnavailable"):
                strategy.rollingUpdate.maxUnavailable.CopyFrom(intstr.of(1))
            if not strategy.rollingUpdate.HasField("maxSurge"):
                strategy.rollingUpdate.maxSurge.CopyFrom(intstr.of(0))
        if obj.spec.HasField("template"):
            set_pod_spec_defaults(obj.spec.template.spec)

    def prepare_create(self, obj: apps.DaemonSet, now_ns: int) -> None:
        obj.metadata.annotations[_TEMPLATE_GENERATION] = str(_template_generation(obj))

    def prepare_update(self, new: apps.DaemonSet, old: apps.DaemonSet, now_ns: int) -> None:
        from orchestra.objects.workloads.templates import same_template

        is_changed = not same_template(new.spec.template, old.spec.template)
        if is_changed or _TEMPLATE_GENERATION in old.metadata.annotations:
            generation = _template_generation(old) + (1 if is_changed else 0)
            new.metadata.annotations[_TEMPLATE_GENERATION] = str(generation)

    def validate(self, errors: FieldErrors, obj: apps.DaemonSet) -> None:
        from orchestra.objects.validation.workload.replicated import validate_template_and_selector

        spec = obj.spec
        strategy = obj.spec.updateStrategy
        validate_template_and_selector(errors, spec)
        _validate_selected_labels(errors, obj)
        errors.at_least("spec.minReadySeconds", spec.minReadySeconds, 0)
        errors.at_least("spec.revisionHistoryLimit", spec.revisionHistoryLimit, 0)
        type_path = "spec.updateStrategy.type"
        type_errors = errors.with_kubernetes_path(type_path, "spec.updateStrategy")
        type_errors.one_of(type_path, strategy.type, ("OnDelete", "RollingUpdate"), optional=False)
        if strategy.type == "RollingUpdate":
            _validate_rolling_update(errors, obj)

    def validate_update(self, errors: FieldErrors, new: apps.DaemonSet, old: apps.DaemonSet) -> None:
        if new.spec.selector != old.spec.selector:
            errors.immutable("spec.selector", new.spec.selector)

    def validate_status_update(self, errors: FieldErrors, new: apps.DaemonSet, old: apps.DaemonSet) -> None:
        from orchestra.objects.validation.workload.replicated import validate_collision_count

        # Orchestra's controller never sets collisionCount, but another client may. It must not decrease.
        validate_collision_count(errors, new.status, old.status)
        for field, value in new.status.ListFields():
            if isinstance(value, int):
                errors.at_least(f"status.{field.name}", value, 0)

    def warnings(self, obj: apps.DaemonSet) -> Iterator[Violation]:
        yield from super().warnings(obj)
        containers = obj.spec.template.spec.containers
        if uses_surge(obj) and any(port.hostPort for container in containers for port in container.ports):
            yield Violation(
                f"{_ROLLING_UPDATE_PATH}.maxSurge",
                "a new pod cannot start while the old one holds the hostPort: use maxUnavailable",
            )

    def table_row(self, obj: apps.DaemonSet, now_ns: int) -> list[str]:
        status = obj.status
        pod = obj.spec.template.spec
        return [
            obj.metadata.name,
            str(status.desiredNumberScheduled),
            str(status.currentNumberScheduled),
            str(status.numberReady),
            str(status.updatedNumberScheduled),
            str(status.numberAvailable),
            labels_text(pod.nodeSelector),
            age(obj.metadata, now_ns),
            *container_cells(pod.containers),
            selector_text(obj.spec.selector),
        ]

    def related_queries(self, obj: apps.DaemonSet) -> RelatedQuery:
        """Returns the query for the DaemonSet's pods."""
        return RelatedQuery(POD, obj.metadata.namespace, labels=self.pod_selector(obj))

    def describe(self, out: Description, obj: apps.DaemonSet, related: "Sequence[core.Pod]") -> None:
        from orchestra.objects.printers.containers import describe_template
        from orchestra.objects.strategies.replica_set import describe_pod_counts

        status = obj.status
        out.name_and_namespace(obj.metadata)
        out.field("Selector", selector_text(obj.spec.selector))
        out.field("Node-Selector", labels_text(obj.spec.template.spec.nodeSelector))
        out.labels("Labels", obj.metadata.labels)
        out.annotations(obj.metadata.annotations)
        out.line(f"Desired Number of Nodes Scheduled: {status.desiredNumberScheduled}")
        out.line(f"Current Number of Nodes Scheduled: {status.currentNumberScheduled}")
        out.line(f"Number of Nodes Scheduled with Up-to-date Pods: {status.updatedNumberScheduled}")
        out.line(f"Number of Nodes Scheduled with Available Pods: {status.numberAvailable}")
        out.line(f"Number of Nodes Misscheduled: {status.numberMisscheduled}")
        describe_pod_counts(out, obj.metadata.uid, related)
        describe_template(out, obj.spec.template)
        out.conditions((each.type, each.status, each.reason) for each in status.conditions)


def _template_generation(obj: apps.DaemonSet) -> int:
    """Returns the number in the annotation _TEMPLATE_GENERATION.

    The result is 1 if the annotation is missing, or is not a positive number of at most 18 digits.
    """
    text = obj.metadata.annotations.get(_TEMPLATE_GENERATION, "")
    return max(1, int(text)) if text.isdecimal() and len(text) < 19 else 1


def uses_surge(obj: apps.DaemonSet) -> bool:
    """Whether an update starts a node's new pod before it stops the old one."""
    strategy = obj.spec.updateStrategy
    surge = strategy.rollingUpdate.maxSurge
    amount = intstr.percent(surge) if intstr.is_string(surge) else surge.intVal
    return strategy.type == "RollingUpdate" and bool(amount)


def _validate_selected_labels(errors: FieldErrors, obj: apps.DaemonSet) -> None:
    """Forbids a selector on the labels that the controller sets.

    New pods might not match such a selector, and the controller would then keep creating pods forever.
    """
    from orchestra.objects.workloads.controller_revisions import REVISION_LABEL

    selector = obj.spec.selector
    for label in (REVISION_LABEL, GENERATION_LABEL):
        if label in selector.matchLabels or any(each.key == label for each in selector.matchExpressions):
            errors.forbidden("spec.selector", f"may not use the label {label}, which the controller sets")


def _validate_rolling_update(errors: FieldErrors, obj: apps.DaemonSet) -> None:
    from orchestra.objects.pods.fencing import AT_MOST_ONE
    from orchestra.objects.validation.workload.replicated import validate_int_or_percent

    rolling = obj.spec.updateStrategy.rollingUpdate
    # The number or percentage in each of the two fields. None if the value is invalid.
    amounts = []
    for name, value in (("maxUnavailable", rolling.maxUnavailable), ("maxSurge", rolling.maxSurge)):
        amounts.append(validate_int_or_percent(errors, value, f"{_ROLLING_UPDATE_PATH}.{name}"))
        if (intstr.percent(value) or 0) > 100:
            errors.invalid(f"{_ROLLING_UPDATE_PATH}.{name}", value.strVal, "must not be greater than 100%")
    if amounts == [0, 0]:
        errors.required(f"{_ROLLING_UPDATE_PATH}.maxUnavailable", "may not be 0 when `maxSurge` is 0")
    elif all(amounts):
        shown = intstr.value_of(rolling.maxSurge)
        errors.invalid(
            f"{_ROLLING_UPDATE_PATH}.maxSurge", shown, "needs `maxUnavailable: 0`, whose default is 1"
        )
    elif uses_surge(obj) and obj.spec.template.metadata.annotations.get(AT_MOST_ONE) == "true":
        # AT_MOST_ONE forbids a pod and its replacement to run at the same time, as they do in a surge.
        errors.forbidden(
            f"{_ROLLING_UPDATE_PATH}.maxSurge", f"must be 0 for pods with the annotation {AT_MOST_ONE}"
        )


STRATEGY = DaemonSetStrategy()
