"""The scheduling gate and the annotations with which a pod waits for other workloads before it starts.

This is the counterpart of Compose's `depends_on`. The leader's controller `start-order` removes the gate once
the annotations are satisfied. See docs/concepts/scheduling.md#start-order.
"""

import json
from collections.abc import Iterable
from typing import Final, NamedTuple

from orchestra.objects import names
from orchestra.objects.pods.phases import START_QUEUED
from orchestra.pb import core

# The name in spec.schedulingGates. The annotations below have no effect on a pod without it.
START_ORDER_GATE: Final = "orchestra.dev/start-order"
# On a pod: a JSON list of the workloads that it waits for. Each entry has the fields of `Dependency`.
DEPENDS_ON: Final = "orchestra.dev/depends-on"
# On a pod: with "true", it also waits until the pods that it replaces have stopped. Those have the same
# SERVICE_LABEL, and are terminating, have another CONFIG_HASH_LABEL, or belong to another controller.
EXCLUSIVE: Final = "orchestra.dev/exclusive"
# Pod labels: the name of the pod's Compose service, and a hash of that service's configuration.
SERVICE_LABEL: Final = "orchestra.dev/compose-service"
CONFIG_HASH_LABEL: Final = "orchestra.dev/config-hash"
# On a Compose workload: its substituted values are in Secrets, and internal networks are closed.
PROTECTED: Final = "orchestra.dev/compose-protected"
# On all objects of a Compose project. Its value, like that of SERVICE_LABEL, is derived from the name.
PROJECT_LABEL: Final = "orchestra.dev/compose-project"
# On a project's objects outside its namespace: the name of that namespace.
NAMESPACE_LABEL: Final = "orchestra.dev/compose-namespace"

# The values of `Dependency.condition`: the workload's containers have started, its pods are ready, or its
# containers have exited with status 0.
STARTED: Final = "started"
HEALTHY: Final = "healthy"
COMPLETED: Final = "completed"
CONDITIONS: Final = (STARTED, HEALTHY, COMPLETED)
DEPENDENCY_KINDS: Final = ("Deployment", "StatefulSet", "DaemonSet", "Job")
DEPENDENCIES_MAX: Final = 128


class Dependency(NamedTuple):
    """A workload in the pod's namespace that the pod waits for."""

    # One of DEPENDENCY_KINDS.
    kind: str
    name: str
    # One of CONDITIONS.
    condition: str = STARTED
    # If false, the pod does not wait for a workload that is missing or has failed.
    required: bool = True


def has_start_order_gate(pod: core.Pod) -> bool:
    """Whether the pod still waits at START_ORDER_GATE."""
    gates = pod.spec.schedulingGates
    # This runs for every change of every pod, and nearly all pods have no gates.
    return bool(gates) and any(gate.name == START_ORDER_GATE for gate in gates)


def waits_for_start_order(pod: core.Pod) -> bool:
    """Whether the pod waits at the gate, or has stopped containers that wait for its dependencies."""
    return has_start_order_gate(pod) or START_QUEUED in pod.metadata.annotations


def format_dependencies(dependencies: Iterable[Dependency]) -> str:
    """Returns the value of the annotation DEPENDS_ON."""
    return json.dumps([each._asdict() for each in dependencies])


def parse_dependencies(text: str) -> list[Dependency]:
    """Parses the value of the annotation DEPENDS_ON. Raises: ValueError, with a message for the user."""
    try:
        entries = json.loads(text)
    except (ValueError, RecursionError):
        entries = None
    if not isinstance(entries, list):
        raise ValueError('must be a JSON list such as [{"kind": "StatefulSet", "name": "db"}]')
    if len(entries) > DEPENDENCIES_MAX:
        raise ValueError(f"may have at most {DEPENDENCIES_MAX} entries")
    return [_parse_entry(entry, f"entry {number}") for number, entry in enumerate(entries, 1)]


def _parse_entry(entry: object, where: str) -> Dependency:
    if not isinstance(entry, dict):
        raise ValueError(f'{where} must be an object with "kind" and "name"')
    if unknown := sorted(entry.keys() - set(Dependency._fields)):
        known = ", ".join(Dependency._fields)
        raise ValueError(f'{where} has the unknown key "{unknown[0][:64]}": the keys are {known}')
    kind = entry.get("kind")
    name = entry.get("name")
    condition = entry.get("condition", STARTED)
    required = entry.get("required", True)
    if not isinstance(kind, str) or kind not in DEPENDENCY_KINDS:
        raise ValueError(f'{where}: "kind" must be one of {", ".join(DEPENDENCY_KINDS)}')
    if not isinstance(name, str) or names.dns_subdomain(name) is not None:
        raise ValueError(f'{where}: "name" must be the name of a {kind}')
    if condition not in CONDITIONS:
        raise ValueError(f'{where}: "condition" must be one of {", ".join(CONDITIONS)}')
    if not isinstance(required, bool):
        raise ValueError(f'{where}: "required" must be true or false')
    return Dependency(kind, name, condition, required)
