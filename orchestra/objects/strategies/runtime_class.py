"""The strategy for RuntimeClass."""

from collections.abc import Iterator

from orchestra.base.errors import Violation
from orchestra.objects import names
from orchestra.objects.pods.admission.runtime_classes import handler_warning
from orchestra.objects.pods.isolation import NVIDIA_HANDLERS
from orchestra.objects.printers.ages import age
from orchestra.objects.strategies.strategy import Strategy
from orchestra.objects.validation.violations import FieldErrors
from orchestra.pb import node

DOCS = {
    "RuntimeClass": {
        "": "A configuration of the runtime, which pods select with spec.runtimeClassName.",
        "handler": "The container runtime to use. It cannot change. Nodes have only Orchestra's built-in "
        "runtime, which the name runc selects. A class named nvidia also gives containers the GPUs in their "
        "variable NVIDIA_VISIBLE_DEVICES. Pods that ask for a sandbox runtime such as runsc or kata are "
        "rejected.",
        "overhead": "The resources that each pod needs in addition to those of its containers.",
        "scheduling": "The nodes that support the class.",
    },
    "Overhead": {
        "": "The resources that each pod needs in addition to those of its containers.",
        "podFixed": "Amounts of cpu, memory and other resources.",
    },
    "Scheduling": {
        "": "The nodes that support the class.",
        "nodeSelector": "The labels of these nodes. They are added to the pod's node selector.",
        "tolerations": "Tolerations for these nodes' taints. They are added to the pod's.",
    },
}


class RuntimeClassStrategy(Strategy[node.RuntimeClass]):
    """The handler is immutable."""

    allows_create_on_update = True
    update_requires_resource_version = True
    columns = ("NAME", "HANDLER", "AGE")
    docs = DOCS

    def validate(self, errors: FieldErrors, obj: node.RuntimeClass) -> None:
        from orchestra.objects.validation.metadata import validate_labels
        from orchestra.objects.validation.pod.resources import validate_resource_list
        from orchestra.objects.validation.pod.spec import validate_tolerations

        errors.check("handler", obj.handler, names.dns_label)
        validate_resource_list(errors, obj.overhead.podFixed, "overhead.podFixed")
        validate_labels(errors, obj.scheduling.nodeSelector, "scheduling.nodeSelector")
        # Kubernetes repeats a word in these paths: scheduling.tolerations.tolerations[0].
        toleration_errors = errors.with_kubernetes_path(
            path="scheduling", kubernetes_path="scheduling.tolerations"
        )
        validate_tolerations(toleration_errors, obj.scheduling, path="scheduling")
        seen = set[tuple[str, ...]]()
        for index, each in enumerate(obj.scheduling.tolerations):
            identity = (each.key, each.operator, each.value, each.effect)
            errors.unique(f"scheduling.tolerations[{index}]", identity, seen)

    def validate_update(self, errors: FieldErrors, new: node.RuntimeClass, old: node.RuntimeClass) -> None:
        if new.handler != old.handler:
            errors.immutable("handler", new.handler)

    def warnings(self, obj: node.RuntimeClass) -> Iterator[Violation]:
        from orchestra.objects.validation.deprecations import WARNING_BY_DEPRECATED_LABEL

        for key in sorted(WARNING_BY_DEPRECATED_LABEL.keys() & obj.scheduling.nodeSelector):
            yield Violation("scheduling.nodeSelector", WARNING_BY_DEPRECATED_LABEL[key])
        if warning := handler_warning(obj.handler):
            yield Violation("handler", warning)
        # Agents choose devices by the name in the pod.
        if obj.handler in NVIDIA_HANDLERS and obj.metadata.name not in NVIDIA_HANDLERS:
            why = f'this class gives its pods no GPUs through NVIDIA_VISIBLE_DEVICES: name it "{obj.handler}"'
            yield Violation("metadata.name", why)

    def table_row(self, obj: node.RuntimeClass, now_ns: int) -> list[str]:
        return [obj.metadata.name, obj.handler, age(obj.metadata, now_ns)]


STRATEGY = RuntimeClassStrategy()
