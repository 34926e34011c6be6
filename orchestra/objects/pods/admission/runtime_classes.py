"""Admission of new pods by RuntimeClass: sets their overhead, node selector and tolerations.

Nodes have only Orchestra's built-in container runtime. As in Kubernetes, a pod with another handler is
scheduled, and its node does not start it. A pod for a well-known sandbox is rejected at once.

Source: Kubernetes' plugin/pkg/admission/runtimeclass.
"""

from collections.abc import Mapping

from orchestra.base.errors import Forbidden, forbidden
from orchestra.objects.kinds import POD
from orchestra.objects.pods.isolation import RUNTIME_HANDLERS
from orchestra.objects.quantity import parse_quantity
from orchestra.pb import core, meta, node

# Substrings that identify sandboxed runtimes, which give a pod its own kernel or virtual machine.
_SANDBOX_MARKERS = ("firecracker", "gvisor", "kata", "krun", "runsc")


def handler_warning(handler: str) -> str:
    """Returns the warning for a RuntimeClass with this handler, or "" if the handler is supported.

    A client gets the warning when it writes such a class, or creates a pod that names it.
    """
    if handler in RUNTIME_HANDLERS:
        return ""
    consequence = "are refused" if _is_sandbox(handler) else "do not start"
    return f'no node has the runtime handler "{handler}": the pods of this class {consequence}'


def _is_sandbox(handler: str) -> bool:
    return any(name in handler for name in _SANDBOX_MARKERS)


def needs_admission(pod: core.Pod) -> bool:
    """Whether admit() has to be called for a new pod."""
    return bool(pod.spec.runtimeClassName or pod.spec.overhead)


def admit(pod: core.Pod, runtime_class: node.RuntimeClass | None) -> None:
    """Applies a RuntimeClass to a new pod, in place.

    `runtime_class` is None if the pod has no runtimeClassName, or if that class does not exist.

    Raises: Forbidden if the named class does not exist, contradicts the pod, or is for a sandboxed runtime.
    """
    spec = pod.spec
    if spec.runtimeClassName and runtime_class is None:
        raise _rejected(pod, f'RuntimeClass "{spec.runtimeClassName}" not found')
    if runtime_class is not None and _is_sandbox(runtime_class.handler):
        handler = runtime_class.handler
        why = f'no node has the runtime handler "{handler}" of RuntimeClass "{spec.runtimeClassName}"'
        raise _rejected(pod, why)
    if runtime_class is None or not runtime_class.HasField("overhead"):
        if spec.overhead:
            raise _rejected(pod, "Pod Overhead set without corresponding RuntimeClass defined Overhead")
    elif spec.overhead and not _is_same_resources(spec.overhead, runtime_class.overhead.podFixed):
        raise _rejected(pod, "Pod's Overhead doesn't match RuntimeClass's defined Overhead")
    if runtime_class is None:
        return
    for name, quantity in runtime_class.overhead.podFixed.items():
        spec.overhead[name].CopyFrom(quantity)
    for key, value in runtime_class.scheduling.nodeSelector.items():
        if spec.nodeSelector.get(key, value) != value:
            raise _forbidden(
                pod,
                f"conflict: runtimeClass.scheduling.nodeSelector[{key}] = {value}; "
                f"pod.spec.nodeSelector[{key}] = {spec.nodeSelector[key]}",
            )
        spec.nodeSelector[key] = value
    spec.tolerations.extend(
        [
            toleration
            for toleration in runtime_class.scheduling.tolerations
            if toleration not in spec.tolerations
        ]
    )


def _is_same_resources(left: Mapping[str, meta.Quantity], right: Mapping[str, meta.Quantity]) -> bool:
    """Whether two resource lists have equal quantities, in any notation. False if any is malformed."""
    try:
        return left.keys() == right.keys() and all(
            parse_quantity(value.string) == parse_quantity(right[name].string) for name, value in left.items()
        )
    except ValueError:
        return False


def _rejected(pod: core.Pod, why: str) -> Forbidden:
    return _forbidden(pod, f"pod rejected: {why}")


def _forbidden(pod: core.Pod, why: str) -> Forbidden:
    name = pod.metadata.name or pod.metadata.generateName
    return forbidden(POD.resource, name, why)
