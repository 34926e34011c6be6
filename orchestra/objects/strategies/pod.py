"""The strategy for Pod."""

from collections.abc import Iterable, Sequence
from typing import TYPE_CHECKING, NamedTuple

from orchestra.base.errors import Violation
from orchestra.objects.kinds import ApiObject
from orchestra.objects.pods.fencing import default_grace_seconds
from orchestra.objects.pods.isolation import CONFINED, is_confined
from orchestra.objects.pods.phases import FINISHED
from orchestra.objects.printers.ages import age, time_since, time_since_ns
from orchestra.objects.strategies.strategy import Strategy, Subresource
from orchestra.objects.times import ns_of
from orchestra.pb import core, meta

# The modules for validation and `describe` are imported inside the methods, so that `get pods` starts faster.
if TYPE_CHECKING:
    from orchestra.objects.printers.description import Description
    from orchestra.objects.validation.violations import FieldErrors

DOCS = {
    "Pod": {
        "": "Containers that run together on one node and share its network and their volumes.",
        "spec": "The containers, and how they are scheduled and run.",
        "status": "The state of the pod and its containers.",
    },
}
# Keeps deletionTimestamp, which is the end of the grace period, within the range of timestamps.
GRACE_SECONDS_MAX = 2**31 - 1


class Resize(Subresource[core.Pod]):
    """The subresource `resize`, which updates the resources of a pod and its containers."""

    def copy(self, target: core.Pod, source: core.Pod) -> None:
        """Copies the resources and resize policies from the client's pod into a copy of the stored pod."""
        from orchestra.objects.defaults import set_pod_level_defaults

        for field in ("containers", "initContainers"):
            stored = getattr(target.spec, field)
            written = getattr(source.spec, field)
            if [each.name for each in stored] != [each.name for each in written]:
                # Containers may not be added, removed or renamed. Copy the list, so that `validate` sees the
                # change and rejects it.
                del stored[:]
                stored.extend(written)
                continue
            for container, wanted in zip(stored, written, strict=True):
                container.ClearField("resources")
                container.ClearField("resizePolicy")
                container.resizePolicy.extend(wanted.resizePolicy)
                if wanted.HasField("resources"):
                    container.resources.CopyFrom(wanted.resources)
        # A client that does not know pod-level resources leaves them out.
        if source.spec.HasField("resources"):
            target.spec.resources.CopyFrom(source.spec.resources)
        set_pod_level_defaults(target.spec)

    def validate(self, errors: "FieldErrors", new: core.Pod, old: core.Pod) -> None:
        from orchestra.objects.validation.pod.resize import validate_pod_resize

        validate_pod_resize(errors, new, old)


class EphemeralContainers(Subresource[core.Pod]):
    """The subresource `ephemeralcontainers`, through which `debug` adds containers to a running pod."""

    def copy(self, target: core.Pod, source: core.Pod) -> None:
        del target.spec.ephemeralContainers[:]
        target.spec.ephemeralContainers.extend(source.spec.ephemeralContainers)

    def validate(self, errors: "FieldErrors", new: core.Pod, old: core.Pod) -> None:
        from orchestra.objects.validation.pod.ephemeral_containers import validate_ephemeral_update

        validate_ephemeral_update(errors, new, old)


SUBRESOURCES = {"resize": Resize(), "ephemeralcontainers": EphemeralContainers()}


class PodStrategy(Strategy[core.Pod]):
    """Pod templates share the defaults, validation and field documentation of a pod's spec, so those are in
    other modules.
    """

    name_is_used_in = "the Pod's hostname"
    metadata_writable_via_status = ("labels", "annotations", "finalizers")
    subresources = SUBRESOURCES
    columns = ("NAME", "READY", "STATUS", "RESTARTS", "AGE")
    wide_columns = ("IP", "NODE", "NOMINATED NODE", "READINESS GATES")
    docs = DOCS

    def set_defaults(self, obj: core.Pod) -> None:
        from orchestra.objects.defaults import set_pod_defaults

        set_pod_defaults(obj)
        status = obj.status
        if status.podIP and [each.ip for each in status.podIPs[:1]] != [status.podIP]:
            # The two fields disagree, so a client that knows only podIP has changed it. podIP wins.
            del status.podIPs[:]
            status.podIPs.add(ip=status.podIP)
        elif status.podIPs:
            status.podIP = status.podIPs[0].ip

    def prepare_create(self, obj: core.Pod, now_ns: int) -> None:
        from orchestra.objects.defaults import set_pod_level_defaults
        from orchestra.objects.pods.qos import qos_class

        set_pod_level_defaults(obj.spec)
        obj.status.phase = "Pending"
        obj.status.qosClass = qos_class(obj.spec)
        if obj.spec.topologySpreadConstraints or obj.spec.HasField("affinity"):
            from orchestra.objects.pods.label_keys import add_label_keys

            # Merge the matchLabelKeys of spread constraints and affinity terms into their label selectors.
            add_label_keys(obj)
        if obj.spec.schedulingGates:
            from orchestra.objects.times import time_from_ns

            obj.status.conditions.add(
                type="PodScheduled",
                status="False",
                lastTransitionTime=time_from_ns(now_ns),
                reason="SchedulingGated",
                message="Scheduling is blocked due to non-empty scheduling gates",
            )

    def prepare_update(self, new: core.Pod, old: core.Pod, now_ns: int) -> None:
        # The node isolates a confined pod from the host's files and network, so an update must not remove or
        # change the annotation CONFINED.
        if is_confined(old):
            new.metadata.annotations[CONFINED] = old.metadata.annotations[CONFINED]
        if new.spec != old.spec and old.spec.HasField("resources"):
            _keep_pod_level_resources(new.spec, old.spec)

    def prepare_status_update(self, new: core.Pod, old: core.Pod) -> None:
        if old.status.qosClass:
            new.status.qosClass = old.status.qosClass
        if old.status.observedGeneration and not new.status.observedGeneration:
            new.status.observedGeneration = old.status.observedGeneration
        # An older client that does not know a condition's observedGeneration must not clear it.
        for condition in new.status.conditions[:]:
            if not condition.observedGeneration:
                known = next((each for each in old.status.conditions if each.type == condition.type), None)
                if known is not None and known.observedGeneration:
                    condition.observedGeneration = known.observedGeneration

    def grace_seconds(self, obj: core.Pod, options: meta.DeleteOptions) -> int:
        """Returns the grace period. It is 0 for a pod that is unscheduled, or has succeeded or failed."""
        if not obj.spec.nodeName or obj.status.phase in FINISHED:
            return 0
        grace = (
            options.gracePeriodSeconds
            if options.HasField("gracePeriodSeconds")
            # This is terminationGracePeriodSeconds, but by default at least 1 for a StatefulSet's pod. With
            # 0, the object would be removed, and its replacement started, while the pod still runs.
            else default_grace_seconds(obj)
        )
        # Kubernetes treats a negative grace period as one second.
        return 1 if grace < 0 else min(int(grace), GRACE_SECONDS_MAX)

    def validate_before_defaults(self, errors: "FieldErrors", obj: core.Pod, old: core.Pod | None) -> None:
        for index, volume in enumerate(obj.spec.volumes):
            if volume.volumeSource.HasField("ephemeral"):
                path = f"spec.volumes[{index}].ephemeral.volumeClaimTemplate.spec"
                # An explicit "" is rejected, since Kubernetes defaults volumeMode only when it is unset.
                errors.not_empty_if_set(
                    path, volume.volumeSource.ephemeral.volumeClaimTemplate.spec, "volumeMode"
                )

    def validate(self, errors: "FieldErrors", obj: core.Pod) -> None:
        from orchestra.objects.validation.pod.spec import validate_pod

        validate_pod(errors, obj)

    def validate_create(self, errors: "FieldErrors", obj: core.Pod) -> None:
        if obj.spec.ephemeralContainers:
            errors.forbidden("spec.ephemeralContainers", "cannot be set on create")
        if obj.spec.nodeName and obj.spec.schedulingGates:
            errors.forbidden("spec.nodeName", "cannot be set until all schedulingGates have been cleared")

    def validate_update(self, errors: "FieldErrors", new: core.Pod, old: core.Pod) -> None:
        from orchestra.objects.validation.pod.updates import validate_pod_update

        validate_pod_update(errors, new, old)

    def validate_status_update(self, errors: "FieldErrors", new: core.Pod, old: core.Pod) -> None:
        from orchestra.objects.validation.pod.status import validate_pod_status_update

        validate_pod_status_update(errors, new, old)

    def warnings(self, obj: core.Pod) -> "Iterable[Violation]":
        from orchestra.objects.validation.pod.warnings import template_warnings

        return template_warnings(obj, path="")

    def update_warnings(self, new: core.Pod, old: core.Pod) -> "Iterable[Violation]":
        # An update can change almost none of the fields that cause warnings.
        return ()

    def status_warnings(self, obj: core.Pod) -> "Iterable[Violation]":
        from orchestra.objects.validation.addresses import ip_warnings

        for field in ("podIPs", "hostIPs"):
            for index, address in enumerate(getattr(obj.status, field)):
                yield from ip_warnings(address.ip, f"status.{field}[{index}].ip")

    def table_row(self, obj: core.Pod, now_ns: int) -> list[str]:
        summary = summary_of(obj)
        total = len(obj.spec.containers) + sum(map(_is_sidecar, obj.spec.initContainers))
        restarted = str(summary.restarts)
        if summary.restarts and summary.last_restart_ns:
            restarted = f"{summary.restarts} ({time_since_ns(summary.last_restart_ns, now_ns)} ago)"
        gates = "<none>"
        if obj.spec.readinessGates:
            true_conditions = {each.type for each in obj.status.conditions if each.status == "True"}
            passed = sum(gate.conditionType in true_conditions for gate in obj.spec.readinessGates)
            gates = f"{passed}/{len(obj.spec.readinessGates)}"
        ip = obj.status.podIPs[0].ip if obj.status.podIPs else obj.status.podIP
        return [
            obj.metadata.name,
            f"{summary.ready_containers}/{total}",
            summary.status,
            restarted,
            age(obj.metadata, now_ns),
            ip or "<none>",
            obj.spec.nodeName or "<none>",
            obj.status.nominatedNodeName or "<none>",
            gates,
        ]

    def describe(self, out: "Description", obj: core.Pod, related: Sequence[ApiObject]) -> None:
        from orchestra.objects.pods.qos import qos_class
        from orchestra.objects.printers.containers import describe_containers, toleration_texts
        from orchestra.objects.printers.description import timestamp_text
        from orchestra.objects.printers.volumes import describe_volumes

        spec = obj.spec
        status = obj.status
        out.name_and_namespace(obj.metadata)
        if spec.HasField("priority"):
            out.field("Priority", spec.priority)
        for name, value in (
            ("Priority Class Name", spec.priorityClassName),
            ("Runtime Class Name", spec.runtimeClassName),
            ("Service Account", spec.serviceAccountName),
        ):
            if value:
                out.field(name, value)
        out.field("Node", f"{spec.nodeName}/{status.hostIP}" if spec.nodeName else "<none>")
        if status.HasField("startTime"):
            out.field("Start Time", timestamp_text(status.startTime))
        out.labels("Labels", obj.metadata.labels)
        out.annotations(obj.metadata.annotations)
        _describe_status(out, obj)
        out.controlled_by(obj.metadata)
        if status.nominatedNodeName:
            out.field("NominatedNodeName", status.nominatedNodeName)
        if spec.initContainers:
            describe_containers(
                out, "Init Containers", spec.initContainers, status.initContainerStatuses, pod=obj
            )
        describe_containers(out, "Containers", spec.containers, status.containerStatuses, pod=obj)
        if spec.ephemeralContainers:
            # Convert to Container, which has the same fields and field numbers as EphemeralContainerCommon.
            encoded = [each.ephemeralContainerCommon.SerializeToString() for each in spec.ephemeralContainers]
            added = [core.Container.FromString(data) for data in encoded]
            describe_containers(
                out, "Ephemeral Containers", added, status.ephemeralContainerStatuses, pod=obj
            )
        _describe_conditions(out, obj)
        describe_volumes(out, spec.volumes)
        out.field("QoS Class", status.qosClass or qos_class(spec))
        out.labels("Node-Selectors", spec.nodeSelector)
        out.values("Tolerations", toleration_texts(spec.tolerations))


def _keep_pod_level_resources(new: core.PodSpec, old: core.PodSpec) -> None:
    """Restores pod-level resources that an update omits altogether, or whose defaults it omits."""
    from orchestra.objects.defaults import set_pod_level_defaults

    if not new.HasField("resources"):
        new.resources.CopyFrom(old.resources)
        return
    complete = core.PodSpec(
        initContainers=new.initContainers, containers=new.containers, resources=new.resources
    )
    set_pod_level_defaults(complete)
    for section in ("requests", "limits"):
        for name, quantity in getattr(complete.resources, section).items():
            # A default that the stored pod lacks would count as a change.
            if name in getattr(old.resources, section):
                getattr(new.resources, section)[name].CopyFrom(quantity)


def _describe_status(out: "Description", pod: core.Pod) -> None:
    status = pod.status
    if pod.metadata.HasField("deletionTimestamp") and status.phase not in FINISHED:
        out.field("Status", f"Terminating (lasts {time_since(pod.metadata.deletionTimestamp, out.now_ns)})")
        out.field("Termination Grace Period", f"{pod.metadata.deletionGracePeriodSeconds}s")
    else:
        out.field("Status", status.phase)
    if status.reason:
        out.field("Reason", status.reason)
    if status.message:
        out.field("Message", status.message)
    out.field("IP", status.podIP)
    if status.podIPs:
        out.line("IPs:")
        for address in status.podIPs:
            out.field("IP", address.ip, level=1)
    else:
        out.field("IPs", "<none>")


def _describe_conditions(out: "Description", pod: core.Pod) -> None:
    if pod.spec.readinessGates:
        known = {each.type: each.status for each in pod.status.conditions}
        gates = [gate.conditionType for gate in pod.spec.readinessGates]
        out.line("Readiness Gates:")
        out.line("Type\tStatus", level=1)
        for gate in gates:
            out.line(f"{gate} \t{known.get(gate, '<none>')} ", level=1)
    if pod.status.conditions:
        out.line("Conditions:")
        out.line("Type\tStatus", level=1)
        for condition in pod.status.conditions:
            out.line(f"{condition.type} \t{condition.status} ", level=1)


class PodSummary(NamedTuple):
    """The values behind the STATUS, READY and RESTARTS columns of `get pods`."""

    status: str
    ready_containers: int
    restarts: int
    # The time of the latest restart in nanoseconds since the Unix epoch, or 0 if it is unknown.
    last_restart_ns: int


def summary_of(pod: core.Pod) -> PodSummary:
    """Summarizes the states of a pod's containers.

    Source: Kubernetes' printPod (pkg/printers/internalversion).
    """
    reason = pod.status.reason or pod.status.phase
    scheduled = _condition(pod, "PodScheduled")
    if scheduled is not None and scheduled.reason == "SchedulingGated":
        reason = "SchedulingGated"
    specs = {container.name: container for container in pod.spec.initContainers}
    ready = restarts = last_restart_ns = sidecar_restarts = sidecar_last_restart_ns = 0
    initializing = False
    for index, container_status in enumerate(pod.status.initContainerStatuses):
        restarts += container_status.restartCount
        last_restart_ns = max(last_restart_ns, _last_restart_ns(container_status))
        sidecar = _is_sidecar(specs.get(container_status.name))
        if sidecar:
            sidecar_restarts += container_status.restartCount
            sidecar_last_restart_ns = max(sidecar_last_restart_ns, _last_restart_ns(container_status))
        if container_status.state.HasField("terminated") and container_status.state.terminated.exitCode == 0:
            continue
        if sidecar and container_status.started:
            if container_status.ready:
                ready += 1
            continue
        reason = _init_reason(pod, index, container_status)
        initializing = True
        break
    initialized = _condition(pod, "Initialized")
    if not initializing or (initialized is not None and initialized.status == "True"):
        # After initialization, the restarts of init containers no longer count, except those of sidecars.
        restarts = sidecar_restarts
        last_restart_ns = sidecar_last_restart_ns
        running = False
        failure = ""
        for container_status in reversed(pod.status.containerStatuses):
            restarts += container_status.restartCount
            last_restart_ns = max(last_restart_ns, _last_restart_ns(container_status))
            if container_status.state.waiting.reason:
                reason = container_status.state.waiting.reason
            elif container_status.state.HasField("terminated"):
                reason = _termination_reason(container_status.state.terminated)
                if container_status.state.terminated.exitCode:
                    failure = reason
            elif container_status.ready and container_status.state.HasField("running"):
                running = True
                ready += 1
        if reason == "Completed":
            condition = _condition(pod, "Ready")
            if running and condition is not None and condition.status == "True":
                reason = "Running"
            elif failure or running:
                reason = failure or "NotReady"
    if pod.metadata.HasField("deletionTimestamp"):
        if pod.status.reason == "NodeLost":
            reason = "Unknown"
        elif pod.status.phase not in FINISHED:
            reason = "Terminating"
    return PodSummary(reason, ready, restarts, last_restart_ns)


def _init_reason(pod: core.Pod, index: int, container_status: core.ContainerStatus) -> str:
    """Returns the STATUS column for a pod whose init container at `index` has not finished."""
    state = container_status.state
    if state.HasField("terminated"):
        return "Init:" + _termination_reason(state.terminated)
    if state.waiting.reason and state.waiting.reason != "PodInitializing":
        return "Init:" + state.waiting.reason
    return f"Init:{index}/{len(pod.spec.initContainers)}"


def _termination_reason(state: core.ContainerStateTerminated) -> str:
    if state.reason:
        return state.reason
    return f"Signal:{state.signal}" if state.signal else f"ExitCode:{state.exitCode}"


def _is_sidecar(container: core.Container | None) -> bool:
    return container is not None and container.restartPolicy == "Always"


def _condition(pod: core.Pod, type_: str) -> core.PodCondition | None:
    return next((each for each in pod.status.conditions if each.type == type_), None)


def _last_restart_ns(container_status: core.ContainerStatus) -> int:
    return (
        ns_of(container_status.lastState.terminated.finishedAt)
        if container_status.lastState.HasField("terminated")
        else 0
    )


STRATEGY = PodStrategy()
