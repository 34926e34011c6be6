"""The strategy for ReplicaSet."""

from collections.abc import Sequence
from typing import TYPE_CHECKING, TypeVar, cast

from orchestra.objects.defaults import set_if_absent, set_pod_spec_defaults
from orchestra.objects.kinds import POD
from orchestra.objects.printers.ages import age
from orchestra.objects.printers.description import Description
from orchestra.objects.printers.labels import container_cells, selector_text
from orchestra.objects.strategies.strategy import RelatedQuery, WorkloadStrategy
from orchestra.objects.validation.violations import FieldErrors
from orchestra.objects.workloads.scale_to_zero import sleep_text
from orchestra.pb import apps, core

if TYPE_CHECKING:
    from orchestra.objects.kinds.families import ReplicaSetLike
    from orchestra.pb import meta

DOCS = {
    "ReplicaSet": {
        "": "Keeps a number of identical pods running. Most are created by Deployments.",
        "spec": "The number of pods, their selector and their template.",
        "status": "The number of pods that exist.",
    },
    "ReplicaSetSpec": {
        "": "The number of pods, their selector and their template.",
        "minReadySeconds": "How long a new pod must be ready to count as available. Default 0.",
        "replicas": "The desired number of pods. Default 1.",
        "selector": "Selects the replica set's pods. It must match the template's labels.",
        "template": "The template of new pods. Existing pods do not change with it.",
    },
    "ReplicaSetStatus": {
        "": "The number of pods that exist.",
        "availableReplicas": "Pods that have been ready for minReadySeconds.",
        "conditions": "ReplicaFailure, if pods cannot be created or deleted.",
        "fullyLabeledReplicas": "Pods that have all the labels of the template.",
        "observedGeneration": "The latest generation that the controller has processed.",
        "readyReplicas": "Ready pods.",
        "replicas": "Existing pods.",
        "terminatingReplicas": "Terminating pods.",
    },
}


ReplicasT = TypeVar("ReplicasT", bound="ReplicaSetLike")


class ReplicasStrategy(WorkloadStrategy[ReplicasT]):
    """The base class with what the strategies for ReplicaSets and ReplicationControllers share."""

    name_is_used_in = "Pod names and hostnames"
    columns = ("NAME", "DESIRED", "CURRENT", "READY", "AGE")
    wide_columns = ("CONTAINERS", "IMAGES", "SELECTOR")

    def validate_status_update(self, errors: FieldErrors, new: ReplicasT, old: ReplicasT) -> None:
        from orchestra.objects.validation.workload.replicated import validate_status_counts

        validate_status_counts(errors, new.status, old.status)

    def table_row(self, obj: ReplicasT, now_ns: int) -> list[str]:
        return [
            obj.metadata.name,
            str(obj.spec.replicas),
            str(obj.status.replicas),
            str(obj.status.readyReplicas),
            age(obj.metadata, now_ns),
            *container_cells(obj.spec.template.spec.containers),
            self._selector_text(obj),
        ]

    def _selector_text(self, obj: ReplicasT) -> str:
        # The strategy of ReplicationControllers, whose selector is a map, overrides this.
        return selector_text(cast("meta.LabelSelector", obj.spec.selector))

    def related_queries(self, obj: ReplicasT) -> RelatedQuery:
        return RelatedQuery(POD, obj.metadata.namespace, labels=self.pod_selector(obj))

    def describe(self, out: Description, obj: ReplicasT, related: Sequence[core.Pod]) -> None:
        from orchestra.objects.printers.containers import describe_template

        out.name_and_namespace(obj.metadata)
        out.field("Selector", self._selector_text(obj))
        out.labels("Labels", obj.metadata.labels)
        out.annotations(obj.metadata.annotations)
        out.controlled_by(obj.metadata)
        out.field("Replicas", f"{obj.status.replicas} current / {obj.spec.replicas} desired")
        if scaled_to_zero_text := sleep_text(obj):
            out.field("State", scaled_to_zero_text)
        describe_pod_counts(out, obj.metadata.uid, related)
        describe_template(out, obj.spec.template)
        out.conditions((each.type, each.status, each.reason) for each in obj.status.conditions)


class ReplicaSetStrategy(ReplicasStrategy[apps.ReplicaSet]):
    docs = DOCS

    def set_defaults(self, obj: apps.ReplicaSet) -> None:
        set_if_absent(obj.spec, "replicas", 1)
        if obj.spec.HasField("template"):
            set_pod_spec_defaults(obj.spec.template.spec)

    def validate(self, errors: FieldErrors, obj: apps.ReplicaSet) -> None:
        from orchestra.objects.validation.workload.replicated import (
            validate_replicas,
            validate_template_and_selector,
        )

        validate_template_and_selector(errors, obj.spec)
        validate_replicas(errors, obj.spec)

    def validate_update(self, errors: FieldErrors, new: apps.ReplicaSet, old: apps.ReplicaSet) -> None:
        if new.spec.selector != old.spec.selector:
            errors.immutable("spec.selector", new.spec.selector)


def describe_pod_counts(out: Description, uid: str, pods: Sequence[core.Pod]) -> None:
    """Writes the line `Pods Status` of `describe`, which counts the pods of the workload `uid` by phase."""
    phases = [
        pod.status.phase
        for pod in pods
        if any(owner.controller and owner.uid == uid for owner in pod.metadata.ownerReferences)
    ]
    counts = (
        ("Running", "Running"),
        ("Pending", "Waiting"),
        ("Succeeded", "Succeeded"),
        ("Failed", "Failed"),
    )
    out.field("Pods Status", " / ".join(f"{phases.count(phase)} {name}" for phase, name in counts))


STRATEGY = ReplicaSetStrategy()
