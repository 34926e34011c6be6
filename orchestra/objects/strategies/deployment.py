"""The strategy for Deployment. This sense of "strategy" is unrelated to a Deployment's `spec.strategy`."""

from collections.abc import Sequence

from orchestra.objects import intstr
from orchestra.objects.defaults import set_if_absent, set_if_empty, set_pod_spec_defaults
from orchestra.objects.kinds import REPLICA_SET
from orchestra.objects.printers.ages import age
from orchestra.objects.printers.description import Description, timestamp_text
from orchestra.objects.printers.labels import container_cells, selector_text
from orchestra.objects.strategies.strategy import RelatedQuery, WorkloadStrategy
from orchestra.objects.validation.violations import FieldErrors
from orchestra.objects.workloads.scale_to_zero import sleep_text
from orchestra.pb import apps

DOCS = {
    "Deployment": {
        "": "Keeps a number of identical pods running, and replaces them gradually when their template "
        "changes.",
        "spec": "The pods, and how they are replaced when the template changes.",
        "status": "The progress of the deployment.",
    },
    "DeploymentSpec": {
        "": "The pods, and how they are replaced when the template changes.",
        "minReadySeconds": "How long a new pod must be ready, without a restart, to count as available. "
        "Default 0.",
        "paused": "Changes of the template are not rolled out while this is true.",
        "progressDeadlineSeconds": "A rollout that makes no progress for this time is reported as failed. "
        "Default 600.",
        "replicas": "The desired number of pods. Default 1.",
        "revisionHistoryLimit": "How many old replica sets are kept for a rollback. Default 10.",
        "selector": "Selects the deployment's pods. It must match the template's labels, and cannot change.",
        "strategy": "How new pods replace old ones.",
        "template": "The template of the pods. Changing it starts a rollout.",
    },
    "DeploymentStrategy": {
        "": "How new pods replace old ones.",
        "rollingUpdate": "The limits of a rolling update.",
        "type": "RollingUpdate (the default) replaces a few pods at a time; Recreate stops all old pods "
        "first.",
    },
    "RollingUpdateDeployment": {
        "": "The limits of a rolling update.",
        "maxSurge": "How many pods may exist above the desired number: a number, or a percentage, rounded "
        "up. Default 25%.",
        "maxUnavailable": "How many of the desired pods may be unavailable: a number, or a percentage, "
        "rounded down. Default 25%.",
    },
    "DeploymentStatus": {
        "": "The progress of the deployment.",
        "availableReplicas": "Pods that have been ready for minReadySeconds.",
        "collisionCount": "How often the generated name of a new replica set was already in use.",
        "conditions": "Available, Progressing, ReplicaFailure.",
        "observedGeneration": "The latest generation that the controller has processed.",
        "readyReplicas": "Ready pods.",
        "replicas": "Existing pods, of all templates.",
        "terminatingReplicas": "Terminating pods.",
        "unavailableReplicas": "Pods that are missing or not available.",
        "updatedReplicas": "Pods that use the current template.",
    },
}


class DeploymentStrategy(WorkloadStrategy[apps.Deployment]):
    """Behaves like Kubernetes' SetDefaults_Deployment and ValidateDeploymentSpec."""

    name_is_used_in = "Pod names and hostnames"
    metadata_writable_via_status = ("annotations", "finalizers", "ownerReferences")
    columns = ("NAME", "READY", "UP-TO-DATE", "AVAILABLE", "AGE")
    wide_columns = ("CONTAINERS", "IMAGES", "SELECTOR")
    docs = DOCS

    def set_defaults(self, obj: apps.Deployment) -> None:
        spec = obj.spec
        set_if_absent(spec, "replicas", 1)
        set_if_absent(spec, "revisionHistoryLimit", 10)
        set_if_absent(spec, "progressDeadlineSeconds", 600)
        set_if_empty(spec.strategy, "type", "RollingUpdate")
        if spec.strategy.type == "RollingUpdate":
            for field in ("maxUnavailable", "maxSurge"):
                if not spec.strategy.rollingUpdate.HasField(field):
                    getattr(spec.strategy.rollingUpdate, field).CopyFrom(intstr.of("25%"))
        set_pod_spec_defaults(spec.template.spec)

    def is_new_generation(self, new: apps.Deployment, old: apps.Deployment) -> bool:
        """Whether an update that leaves the spec unchanged still increments metadata.generation.

        A change of annotations does, because the controller must copy them to the ReplicaSet. The revision
        annotation is ignored, because the controller writes it itself.
        """
        from orchestra.objects.workloads.revisions import REVISION

        return {**new.metadata.annotations, REVISION: ""} != {**old.metadata.annotations, REVISION: ""}

    def validate(self, errors: FieldErrors, obj: apps.Deployment) -> None:
        from orchestra.objects.validation.workload.replicated import (
            validate_replicas,
            validate_template_and_selector,
        )

        spec = obj.spec
        validate_template_and_selector(errors, spec)
        validate_replicas(errors, spec)
        errors.at_least("spec.revisionHistoryLimit", spec.revisionHistoryLimit, 0)
        _validate_rollout(errors, spec.strategy)
        if not spec.HasField("progressDeadlineSeconds"):
            return
        errors.at_least("spec.progressDeadlineSeconds", spec.progressDeadlineSeconds, 0)
        if spec.progressDeadlineSeconds <= spec.minReadySeconds:
            errors.invalid(
                "spec.progressDeadlineSeconds",
                spec.progressDeadlineSeconds,
                "must be greater than minReadySeconds",
            )

    def validate_update(self, errors: FieldErrors, new: apps.Deployment, old: apps.Deployment) -> None:
        if new.spec.selector != old.spec.selector:
            errors.immutable("spec.selector", new.spec.selector)

    def validate_status_update(self, errors: FieldErrors, new: apps.Deployment, old: apps.Deployment) -> None:
        from orchestra.objects.validation.workload.replicated import validate_status_counts

        validate_status_counts(errors, new.status, old.status)

    def table_row(self, obj: apps.Deployment, now_ns: int) -> list[str]:
        return [
            obj.metadata.name,
            f"{obj.status.readyReplicas}/{obj.spec.replicas}",
            str(obj.status.updatedReplicas),
            str(obj.status.availableReplicas),
            age(obj.metadata, now_ns),
            *container_cells(obj.spec.template.spec.containers),
            selector_text(obj.spec.selector),
        ]

    def related_queries(self, obj: apps.Deployment) -> RelatedQuery:
        """Returns the query for the Deployment's ReplicaSets."""
        return RelatedQuery(REPLICA_SET, obj.metadata.namespace, labels=self.pod_selector(obj))

    def describe(self, out: Description, obj: apps.Deployment, related: Sequence[apps.ReplicaSet]) -> None:
        from orchestra.objects.printers.containers import describe_template, int_or_string_text

        spec = obj.spec
        status = obj.status
        out.name_and_namespace(obj.metadata)
        out.field("CreationTimestamp", timestamp_text(obj.metadata.creationTimestamp))
        out.labels("Labels", obj.metadata.labels)
        out.annotations(obj.metadata.annotations)
        out.field("Selector", selector_text(spec.selector))
        out.field(
            "Replicas",
            f"{spec.replicas} desired | {status.updatedReplicas} updated | {status.replicas} total | "
            f"{status.availableReplicas} available | {status.unavailableReplicas} unavailable",
        )
        if state := sleep_text(obj):
            out.field("State", state)
        out.field("StrategyType", spec.strategy.type)
        out.field("MinReadySeconds", spec.minReadySeconds)
        if spec.strategy.HasField("rollingUpdate"):
            rolling = spec.strategy.rollingUpdate
            unavailable = int_or_string_text(rolling.maxUnavailable)
            surge = int_or_string_text(rolling.maxSurge)
            out.field("RollingUpdateStrategy", f"{unavailable} max unavailable, {surge} max surge")
        describe_template(out, spec.template)
        out.conditions((each.type, each.status, each.reason) for each in status.conditions)
        _describe_replica_sets(out, obj, related)


def _validate_rollout(errors: FieldErrors, strategy: apps.DeploymentStrategy) -> None:
    from orchestra.objects.validation.workload.replicated import validate_int_or_percent

    path = "spec.strategy"
    type_errors = errors.with_kubernetes_path(f"{path}.type", kubernetes_path=path)
    if not type_errors.one_of(f"{path}.type", strategy.type, ("Recreate", "RollingUpdate"), optional=False):
        return
    if strategy.type == "Recreate":
        if strategy.HasField("rollingUpdate"):
            errors.forbidden(
                f"{path}.rollingUpdate", "may not be specified when strategy `type` is 'Recreate'"
            )
        return
    rolling = strategy.rollingUpdate
    # Each result is the number or the percentage, or None if the value is invalid.
    unavailable = validate_int_or_percent(
        errors, rolling.maxUnavailable, f"{path}.rollingUpdate.maxUnavailable"
    )
    surge = validate_int_or_percent(errors, rolling.maxSurge, f"{path}.rollingUpdate.maxSurge")
    if unavailable == 0 and surge == 0:
        errors.invalid(
            f"{path}.rollingUpdate.maxUnavailable",
            intstr.value_of(rolling.maxUnavailable),
            "may not be 0 when `maxSurge` is 0",
        )
    if intstr.is_string(rolling.maxUnavailable) and unavailable is not None and unavailable > 100:
        errors.invalid(
            f"{path}.rollingUpdate.maxUnavailable",
            rolling.maxUnavailable.strVal,
            "must not be greater than 100%",
        )


def _describe_replica_sets(
    out: Description, obj: apps.Deployment, related: Sequence[apps.ReplicaSet]
) -> None:
    """Writes the ReplicaSet of the current template, and the older ReplicaSets that still have pods."""
    from orchestra.objects.workloads.revisions import current_replica_set, owned_replica_sets

    owned = owned_replica_sets(obj, related)
    new = current_replica_set(obj, owned)
    old = [each for each in owned if each is not new and each.spec.replicas + each.status.replicas != 0]
    if old or new is not None:
        out.field("OldReplicaSets", _replica_sets_text(old))
        out.field("NewReplicaSet", _replica_sets_text([new] if new is not None else []))


def _replica_sets_text(sets: Sequence[apps.ReplicaSet]) -> str:
    texts = [
        f"{each.metadata.name} ({each.status.replicas}/{each.spec.replicas} replicas created)"
        for each in sets
    ]
    return ", ".join(texts) or "<none>"


STRATEGY = DeploymentStrategy()
