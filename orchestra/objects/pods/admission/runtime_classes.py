"""Admission of new pods by RuntimeClass: sets their overhead, node selector and tolerations.

Orchestra's nodes run every pod with their own runtime, whatever the class's handler is. So a pod is rejected
if its handler promises stronger isolation than that. The store's admission plugin for pods calls `admit`.

Source: Kubernetes' plugin/pkg/admission/runtimeclass.
"""

from collections.abc import Mapping

from orchestra.base.errors import Forbidden, forbidden
from orchestra.objects.kinds import POD
from orchestra.objects.quantity import parse_quantity
from orchestra.pb import core, meta, node

# Handlers that Orchestra's own runtime satisfies: its own names, and runtimes with the same isolation.
_ORDINARY = ("crun", "host", "namespaces", "orchestra", "runc", "youki")
# Substrings that identify sandboxed runtimes, which give a pod its own kernel or virtual machine.
_SANDBOXES = ("firecracker", "gvisor", "kata", "krun", "runsc")


def handler_warning(handler: str) -> str:
    """Returns the warning for a RuntimeClass with this handler, or "" if nodes provide what it stands for."""
    if handler in _ORDINARY:
        return ""
    fate = "are refused" if _is_sandbox(handler) else "run like any others"
    return f'no node has the runtime handler "{handler}": the pods of this class {fate}'


def _is_sandbox(handler: str) -> bool:
    return any(name in handler for name in _SANDBOXES)


def needs_admission(pod: core.Pod) -> bool:
    """Whether admit() has to be called for a new pod."""
    return bool(pod.spec.runtimeClassName or pod.spec.overhead)


def admit(pod: core.Pod, found: node.RuntimeClass | None) -> None:
    """Applies a RuntimeClass to a new pod, in place. `runtime_class` is None if it is not named or not found.

    Raises: Forbidden if the named class does not exist, contradicts the pod, or is for a sandboxed runtime.
    """
    spec = pod.spec
    if spec.runtimeClassName and found is None:
        raise _rejected(pod, f'RuntimeClass "{spec.runtimeClassName}" not found')
    if found is not None and _is_sandbox(found.handler):
        why = f'no node has the runtime handler "{found.handler}" of RuntimeClass "{spec.runtimeClassName}"'
        raise _rejected(pod, why)
    if found is None or not found.HasField("overhead"):
        if spec.overhead:
            raise _rejected(pod, "Pod Overhead set without corresponding RuntimeClass defined Overhead")
    elif spec.overhead and not _is_same(spec.overhead, found.overhead.podFixed):
        raise _rejected(pod, "Pod's Overhead doesn't match RuntimeClass's defined Overhead")
    if found is None:
        return
    for name, quantity in found.overhead.podFixed.items():
        spec.overhead[name].CopyFrom(quantity)
    for key, value in found.scheduling.nodeSelector.items():
        if spec.nodeSelector.get(key, value) != value:
            raise _forbidden(
                pod,
                f"conflict: runtimeClass.scheduling.nodeSelector[{key}] = {value}; "
                f"pod.spec.nodeSelector[{key}] = {spec.nodeSelector[key]}",
            )
        spec.nodeSelector[key] = value
    spec.tolerations.extend([more for more in found.scheduling.tolerations if more not in spec.tolerations])


def _is_same(left: Mapping[str, meta.Quantity], right: Mapping[str, meta.Quantity]) -> bool:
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
