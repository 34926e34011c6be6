"""The strategy for ReplicationController."""

from orchestra.objects.defaults import set_if_absent, set_pod_spec_defaults
from orchestra.objects.printers.labels import labels_text
from orchestra.objects.strategies.replica_set import ReplicasStrategy
from orchestra.objects.validation.violations import FieldErrors
from orchestra.pb import core

DOCS = {
    "ReplicationController": {
        "": "Keeps a number of identical pods running. ReplicaSet is its successor.",
        "spec": "The number of pods, their selector and their template.",
        "status": "The number of pods that exist.",
    },
    "ReplicationControllerSpec": {
        "": "The number of pods, their selector and their template.",
        "minReadySeconds": "How long a new pod must be ready to count as available. Default 0.",
        "replicas": "The desired number of pods. Default 1.",
        "selector": "The labels of the controller's pods. Default: the template's labels.",
        "template": "The template of new pods.",
    },
}


class ReplicationControllerStrategy(ReplicasStrategy[core.ReplicationController]):
    """The selector and labels default to the template's labels."""

    # As in Kubernetes, a delete without a propagation policy leaves the pods running.
    orphans_by_default = True
    docs = DOCS

    def set_defaults(self, obj: core.ReplicationController) -> None:
        spec = obj.spec
        labels = spec.template.metadata.labels if spec.HasField("template") else {}
        if not spec.selector:
            spec.selector.update(labels)
        if not obj.metadata.labels:
            obj.metadata.labels.update(labels)
        set_if_absent(spec, "replicas", 1)
        if spec.HasField("template"):
            set_pod_spec_defaults(spec.template.spec)

    def validate(self, errors: FieldErrors, obj: core.ReplicationController) -> None:
        from orchestra.objects.validation.metadata import validate_labels
        from orchestra.objects.validation.workload.replicated import (
            SELECTOR_MISMATCH,
            validate_replicas,
            validate_template,
        )

        spec = obj.spec
        validate_labels(errors, spec.selector, "spec.selector")
        if not spec.selector:
            errors.required("spec.selector")
        if not spec.HasField("template"):
            errors.required("spec.template")
        else:
            labels = spec.template.metadata.labels
            if any(labels.get(key) != value for key, value in spec.selector.items()):
                errors.invalid("spec.template.metadata.labels", dict(labels), SELECTOR_MISMATCH)
            validate_template(errors, spec.template)
        validate_replicas(errors, spec)

    def pod_selector(self, obj: core.ReplicationController) -> str:
        from orchestra.objects.selectors import selector_from_map

        return str(selector_from_map(obj.spec.selector))

    def _selector_text(self, obj: core.ReplicationController) -> str:
        """Returns the selector as `get` and `describe` print it."""
        return labels_text(obj.spec.selector)


STRATEGY = ReplicationControllerStrategy()
