"""Validates writes to a pod's status.

These writes are frequent. For speed, this code copies protobuf's repeated fields to lists (`[:]`), which
iterate faster.
"""

from orchestra.objects import names
from orchestra.objects.pods.phases import PHASES
from orchestra.objects.pods.readiness import AGENT_CONDITIONS
from orchestra.objects.validation.addresses import family_of, ip_field_problem
from orchestra.objects.validation.ports import validate_port_number
from orchestra.objects.validation.violations import FieldErrors
from orchestra.pb import core


def validate_pod_status_update(errors: FieldErrors, new: core.Pod, old: core.Pod) -> None:
    """Checks a new status. A container that has terminated under restartPolicy Never may not run again."""
    status = new.status
    errors.one_of("status.phase", status.phase, PHASES)
    if status.nominatedNodeName:
        errors.check("status.nominatedNodeName", status.nominatedNodeName, names.dns_subdomain)
    if old.spec.nodeName and status.nominatedNodeName not in ("", old.status.nominatedNodeName):
        errors.forbidden(
            "status.nominatedNodeName", "may not be set on pods that are already bound to a node"
        )
    if status.podIP:
        errors.check("status.podIP", status.podIP, ip_field_problem)
    _validate_totals(errors, status, old.status)
    _validate_addresses(errors, status)
    errors.at_least("status.observedGeneration", status.observedGeneration, 0)
    old_condition_types = {condition.type for condition in old.status.conditions[:]}
    for index, condition in enumerate(status.conditions[:]):
        # The condition types that the agent sets are known to be valid.
        if condition.type not in AGENT_CONDITIONS and condition.type not in old_condition_types:
            errors.check(f"status.conditions[{index}].type", condition.type, names.qualified_name)
    container_names = set[str]()
    for index, container in enumerate(status.containerStatuses[:]):
        path = f"status.containerStatuses[{index}]"
        errors.unique(f"{path}.name", container.name, seen=container_names)
        errors.at_least(f"{path}.restartCount", container.restartCount, 0)
        # `ports` is Orchestra's extension of ContainerStatus: the ports on which the container listens.
        for number, port in enumerate(container.ports[:]):
            if port.hostPort:
                validate_port_number(errors, f"{path}.ports[{number}].hostPort", port.hostPort)
    terminated = {each.name for each in old.status.containerStatuses[:] if each.state.HasField("terminated")}
    if not terminated:
        return
    terminated &= _never_restarted(old.spec)
    for index, container in enumerate(status.containerStatuses):
        if container.name in terminated and not container.state.HasField("terminated"):
            errors.forbidden(
                f"status.containerStatuses[{index}].state",
                "may not be transitioned to non-terminated state: the pod's restartPolicy is Never",
            )


def _validate_totals(errors: FieldErrors, new: core.PodStatus, old: core.PodStatus) -> None:
    """Checks the quantities that the scheduler and quotas read."""
    for name, quantity in new.allocatedResources.items():
        errors.quantity(f"status.allocatedResources[{name}]", quantity.string)
    if new.resources != old.resources:
        for field in ("requests", "limits"):
            for name, quantity in getattr(new.resources, field).items():
                errors.quantity(f"status.resources.{field}[{name}]", quantity.string)


def _validate_addresses(errors: FieldErrors, status: core.PodStatus) -> None:
    for field, primary, listed in (
        ("podIP", status.podIP, status.podIPs),
        ("hostIP", status.hostIP, status.hostIPs),
    ):
        addresses = [each.ip for each in listed[:]]
        if addresses in ([], [primary]):
            # This is the usual case, with at most one address.
            continue
        for index, address in enumerate(addresses):
            errors.check(f"status.{field}s[{index}]", address, ip_field_problem)
        if len(set(map(family_of, addresses))) < len(addresses):
            errors.invalid(
                f"status.{field}s", addresses, "may specify no more than one IP for each IP family"
            )
        if field == "hostIP" and addresses[0] != primary:
            errors.invalid("status.hostIPs[0].ip", addresses[0], "must be equal to `hostIP`")


def _never_restarted(spec: core.PodSpec) -> set[str]:
    containers = (*spec.initContainers, *spec.containers)
    if any(rule.action == "RestartAllContainers" for c in containers for rule in c.restartPolicyRules):
        return set()
    return {
        c.name
        for c in spec.containers
        if (c.restartPolicy or spec.restartPolicy) == "Never" and not c.restartPolicyRules
    }
