"""Creates the Deployment, StatefulSet, DaemonSet or Job for each pod of a Compose project.

`add_workloads` runs last, when the pod templates are complete. A *stateful* pod writes to a volume. It never
runs beside the pod that it replaces: the StatefulSet or Job waits for that pod, and so does the scheduling
gate START_ORDER_GATE, which also covers a change of the workload's kind.
"""

import json
import math
from collections.abc import Mapping, Sequence
from typing import Final, NamedTuple

from orchestra.features.compose.conversion.context import Context
from orchestra.features.compose.conversion.groups import Group, Restart
from orchestra.features.compose.conversion.labels import digest
from orchestra.features.compose.conversion.result import ConvertedService
from orchestra.features.compose.model.deploy import UpdateConfig
from orchestra.features.compose.units import duration_seconds
from orchestra.objects import intstr
from orchestra.objects.codec import to_json
from orchestra.objects.kinds import JOB, PERSISTENT_VOLUME_CLAIM, kind_of
from orchestra.objects.pods import start_order
from orchestra.objects.pods.fencing import AT_MOST_ONE, PINNED
from orchestra.objects.pods.start_order import SERVICE_LABEL
from orchestra.objects.volumes import LOCAL_CLASS, storage_class_name_of
from orchestra.objects.workloads.jobs import REPLACE_INTERRUPTED
from orchestra.objects.workloads.replica_claims import REPLICA_CLAIMS, format_replica_claims
from orchestra.pb import apps, batch, core

_CONDITIONS: Final = {
    "service_started": start_order.STARTED,
    "service_healthy": start_order.HEALTHY,
    "service_completed_successfully": start_order.COMPLETED,
}
_UNLIMITED_RETRIES: Final = 2**31 - 1


class _Workload(NamedTuple):
    kind: str
    name: str
    config_hash: str


def add_workloads(context: Context, groups: Sequence[Group]) -> dict[str, ConvertedService]:
    """Adds the workloads to the result, and returns where each service runs. `groups` is in start order."""
    workloads: dict[str, _Workload] = {}
    services: dict[str, ConvertedService] = {}
    for group in groups:
        workload = _add_workload(context, group, workloads)
        for member in group.members:
            workloads[member.name] = workload
            container = member.container
            services[member.name] = ConvertedService(
                workload.kind,
                workload.name,
                group.label,
                container.name,
                container.image,
                sorted(member.unsaved_volumes),
            )
    return services


def _add_workload(context: Context, group: Group, earlier: Mapping[str, _Workload]) -> _Workload:
    template = group.template
    kind = _kind_of(context, group)
    template.metadata.labels.update(context.labels(group.label))
    _set_start_order(context, group, kind, earlier)
    if group.is_stateful and kind != "DaemonSet":
        _set_fencing(context, group)
    runs_once = _runs_once(context, group)
    job_spec = _job_spec(group) if kind == "Job" else batch.JobSpec()
    # With `depends_on.restart`, a change of the dependency replaces this pod too.
    followed = [earlier[name].config_hash for _, name, entry in group.dependencies if entry.get("restart")]
    config_hash = digest(json.dumps([kind, to_json(template), to_json(job_spec), followed], sort_keys=True))
    template.metadata.labels[start_order.CONFIG_HASH_LABEL] = config_hash

    # The name stays the same when the service changes, because the templates of its dependents contain it.
    # A Job is immutable, so `plans.py` has the old one deleted first.
    metadata = context.metadata(group.name, group.label)
    metadata.annotations[start_order.PROTECTED] = "true"
    if group.replica_claims:
        metadata.annotations[REPLICA_CLAIMS] = format_replica_claims(group.replica_claims)
    deploy = group.leader.service.get("deploy", {})
    context.add_user_labels(metadata, deploy.get("labels", {}), group.leader.path("deploy", "labels"))
    workload: batch.Job | apps.Deployment | apps.StatefulSet | apps.DaemonSet
    if kind == "Job":
        if not runs_once:
            metadata.annotations[REPLACE_INTERRUPTED] = "true"
        workload = batch.Job(metadata=metadata, spec=job_spec)
        # Applying the project then also starts a service that `orchestra compose stop` has suspended.
        workload.spec.suspend = False
    else:
        update = deploy.get("update_config", {})
        if kind == "StatefulSet":
            workload = apps.StatefulSet(metadata=metadata, spec=_stateful_set_spec(group))
        elif kind == "DaemonSet":
            workload = apps.DaemonSet(metadata=metadata, spec=_daemon_set_spec(group, update))
        else:
            workload = apps.Deployment(metadata=metadata, spec=_deployment_spec(group, update))
        workload.spec.selector.matchLabels.update(context.labels(group.label))
        if _must_forget_revisions(context, group, workload):
            workload.spec.revisionHistoryLimit = 0
        if "delay" in update and (kind == "DaemonSet" or (kind == "Deployment" and group.replicas > 1)):
            workload.spec.minReadySeconds = math.ceil(duration_seconds(update["delay"]))
    _report_update_config(context, group, kind)
    workload.spec.template.CopyFrom(template)
    context.add(workload, group.leader.path())
    return _Workload(kind, group.name, config_hash)


def _must_forget_revisions(
    context: Context, group: Group, workload: apps.Deployment | apps.StatefulSet | apps.DaemonSet
) -> bool:
    """Whether the workload's earlier revisions may show viewers a value that has moved into a Secret."""
    stored = context.existing(kind_of(workload), group.name)
    if stored is None:
        return False
    before = stored.spec.template
    after = group.template
    label = start_order.CONFIG_HASH_LABEL
    if before.metadata.labels.get(label) == after.metadata.labels[label]:
        return stored.spec.HasField("revisionHistoryLimit") and not stored.spec.revisionHistoryLimit
    secrets = [obj for obj, _ in context.objects.values() if isinstance(obj, core.Secret)]
    secrets = [obj for obj in secrets if obj.metadata.labels.get(SERVICE_LABEL) == group.label]
    known = {
        each.metadata.name.rpartition("-")[0]
        for each in context.own_existing()
        if isinstance(each, core.Secret)
    }
    visible = {
        each.name
        for container in (*before.spec.initContainers, *before.spec.containers)
        for each in container.env
    }
    return any(
        each.metadata.name.rpartition("-")[0] not in known or visible & each.data.keys() for each in secrets
    )


def _kind_of(context: Context, group: Group) -> str:
    leader = group.leader
    mode = leader.service.get("deploy", {}).get("mode", "replicated")
    mode_path = leader.path("deploy", "mode")
    if mode not in ("replicated", "global", "replicated-job", "global-job"):
        context.error(mode_path, "must be replicated, global, replicated-job or global-job")
    if group.replicas < 0:
        context.error(leader.path("scale" if "scale" in leader.service else "deploy"), "may not be negative")
    for member in group.members[1:]:
        deploy = member.service.get("deploy", {})
        if member.service.get("scale", deploy.get("replicas", group.replicas)) != group.replicas:
            context.warn(member.path("network_mode"), f"the service has as many replicas as {leader.name}")
        if deploy.keys() & {"mode", "labels", "update_config"}:
            context.warn(member.path("deploy"), f"mode, labels and update_config are those of {leader.name}")
    if mode.startswith("global"):
        if group.restart is Restart.ALWAYS and not group.local_claims:
            return "DaemonSet"
        if len(context.target.nodes) != 1:
            reason = "its volume is on one node" if group.local_claims else "that needs `restart: always`"
            context.warn(mode_path, f"the service runs once, and not on every node: {reason}")
    if group.restart is not Restart.ALWAYS:
        return "Job"
    return "StatefulSet" if group.is_stateful else "Deployment"


def _set_start_order(context: Context, group: Group, kind: str, earlier: Mapping[str, _Workload]) -> None:
    dependencies = []
    for member, name, entry in group.dependencies:
        workload = earlier[name]
        condition = _CONDITIONS[entry["condition"]]
        if condition == start_order.COMPLETED and workload.kind != "Job":
            condition = start_order.STARTED
            context.warn(
                member.path("depends_on", name),
                f"waits only for the start of {name}, whose pod is always restarted",
            )
        other = context.services[name]
        # As in Compose, nothing waits for a service without containers.
        if other.get("scale", other.get("deploy", {}).get("replicas", 1)) != 0:
            dependencies.append(
                start_order.Dependency(workload.kind, workload.name, condition, entry["required"])
            )
    annotations = group.template.metadata.annotations
    if dependencies:
        annotations[start_order.DEPENDS_ON] = start_order.format_dependencies(dict.fromkeys(dependencies))
    # The pods of a DaemonSet each have their own node's files, and must not wait for each other.
    is_exclusive = group.is_stateful and kind != "DaemonSet"
    if is_exclusive:
        annotations[start_order.EXCLUSIVE] = "true"
    if dependencies or is_exclusive:
        group.template.spec.schedulingGates.add(name=start_order.START_ORDER_GATE)


def _set_fencing(context: Context, group: Group) -> None:
    """Pins a stateful pod that cannot move. The controllers fence the others, by their claims' classes."""
    if group.is_pinned or _keeps_pin(context, group):
        # It cannot run elsewhere, so it need not stop while its node reaches no master.
        group.template.metadata.annotations.setdefault(AT_MOST_ONE, PINNED)


def _keeps_pin(context: Context, group: Group) -> bool:
    """Whether a stored Job is pinned, as all were up to 0.7.0, and a new pod would only lose its files."""
    stored = context.existing(JOB, group.name)
    claims = filter(None, (context.existing(PERSISTENT_VOLUME_CLAIM, name) for name in group.local_claims))
    return (
        stored is not None
        and stored.spec.template.metadata.annotations.get(AT_MOST_ONE) == PINNED
        and any(storage_class_name_of(claim) == LOCAL_CLASS for claim in claims)
    )


def _runs_once(context: Context, group: Group) -> bool:
    """Whether the file explicitly forbids the restart of one of the pod's containers, and so of the pod."""
    once = [
        member
        for member in group.members
        if member.restart is Restart.NEVER
        and ("restart" in member.service or "restart_policy" in member.service.get("deploy", {}))
    ]
    restarted = next((each.name for each in group.members if each.restart is not Restart.NEVER), "")
    if once and restarted:
        member = once[0]
        context.error(
            member.path("restart" if "restart" in member.service else "deploy"),
            f"cannot be kept: {member.name} shares a pod with {restarted}, so it runs again whenever that "
            "pod is replaced. Remove this setting to allow that, or stop sharing the network",
        )
    return bool(once)


def _job_spec(group: Group) -> batch.JobSpec:
    spec = batch.JobSpec(parallelism=group.replicas, completions=group.replicas)
    group.template.spec.restartPolicy = group.pod_restart.policy
    if group.pod_restart is Restart.ON_FAILURE:
        spec.backoffLimit = _UNLIMITED_RETRIES
        if any(group.replica_claims.values()):
            spec.completionMode = "Indexed"
    elif group.replicas > 1:
        # Without indexes, the failure of one replica would stop all others.
        spec.completionMode = "Indexed"
        spec.backoffLimitPerIndex = 0
    else:
        spec.backoffLimit = 0
    return spec


def _stateful_set_spec(group: Group) -> apps.StatefulSetSpec:
    spec = apps.StatefulSetSpec(
        replicas=group.replicas, serviceName=group.name, podManagementPolicy="Parallel"
    )
    spec.updateStrategy.type = "RollingUpdate"
    # A new pod waits at its gate until all old ones are gone, so they have to be replaced together.
    spec.updateStrategy.rollingUpdate.maxUnavailable.CopyFrom(intstr.of("100%"))
    return spec


def _batch_sizes(update: UpdateConfig, *, can_overlap: bool) -> tuple[int | str, int | str]:
    """Returns maxSurge and maxUnavailable for a rolling update."""
    size: int | str = update.get("parallelism", 1) or "100%"
    return (size, 0) if can_overlap and update.get("order") == "start-first" else (0, size)


def _deployment_spec(group: Group, update: UpdateConfig) -> apps.DeploymentSpec:
    spec = apps.DeploymentSpec(replicas=group.replicas)
    surge, unavailable = _batch_sizes(update, can_overlap=_can_overlap(group))
    if not surge and group.replicas <= 1:
        spec.strategy.type = "Recreate"
    else:
        spec.strategy.type = "RollingUpdate"
        spec.strategy.rollingUpdate.maxSurge.CopyFrom(intstr.of(surge))
        spec.strategy.rollingUpdate.maxUnavailable.CopyFrom(intstr.of(unavailable))
    return spec


def _daemon_set_spec(group: Group, update: UpdateConfig) -> apps.DaemonSetSpec:
    spec = apps.DaemonSetSpec()
    surge, unavailable = _batch_sizes(update, can_overlap=_can_overlap(group))
    spec.updateStrategy.type = "RollingUpdate"
    spec.updateStrategy.rollingUpdate.maxSurge.CopyFrom(intstr.of(surge))
    spec.updateStrategy.rollingUpdate.maxUnavailable.CopyFrom(intstr.of(unavailable))
    return spec


def _can_overlap(group: Group) -> bool:
    """Whether a new pod may start while the old one runs."""
    return not group.is_stateful and not group.template.spec.hostNetwork and group.restart is Restart.ALWAYS


def _report_update_config(context: Context, group: Group, kind: str) -> None:
    update = group.leader.service.get("deploy", {}).get("update_config", {})
    path = group.leader.path("deploy", "update_config")
    if group.is_stateful:
        reason = "two containers never write to its volumes at once"
    elif kind == "Job":
        reason = "a rolling update needs `restart: always`"
    else:
        reason = "the old one holds the node's ports"
    if update.get("order") == "start-first" and not _can_overlap(group):
        context.warn((*path, "order"), f"the old container is stopped first, because {reason}")
    if (
        kind in ("Job", "StatefulSet")
        and group.replicas > 1
        and (update.get("parallelism") or "delay" in update)
    ):
        context.warn(path, f"all replicas are replaced together, because {reason}")
