"""The fields by which Kubernetes 1.34 selects each kind. Its REST API refuses others, which gRPC accepts."""

from typing import Final

from orchestra.base.errors import BadRequest
from orchestra.objects.field_selectors import FieldSelector
from orchestra.objects.kinds.resources import Resource

_NAME: Final = "metadata.name"
_NAMESPACE: Final = "metadata.namespace"
_INVOLVED: Final = ("kind", "namespace", "name", "uid", "apiVersion", "resourceVersion", "fieldPath")
# The fields beside the name, by resource. A kind without a row is selected by its name and its namespace.
_FIELDS: Final = {
    "certificatesigningrequests.certificates.k8s.io": ("spec.signerName",),
    "clustertrustbundles.certificates.k8s.io": ("spec.signerName",),
    "events": (
        _NAMESPACE,
        *(f"involvedObject.{name}" for name in _INVOLVED),
        *("reason", "reportingComponent", "source", "type"),
    ),
    "jobs.batch": (_NAMESPACE, "status.successful"),
    "namespaces": ("status.phase",),
    "nodes": ("spec.unschedulable",),
    "pods": (
        _NAMESPACE,
        *("spec.host", "spec.hostNetwork", "spec.nodeName", "spec.restartPolicy", "spec.schedulerName"),
        *(
            "spec.serviceAccountName",
            "status.nominatedNodeName",
            "status.phase",
            "status.podIP",
            "status.podIPs",
        ),
    ),
    "replicationcontrollers": (_NAMESPACE, "status.replicas"),
    "resourceslices.resource.k8s.io": ("spec.driver", "spec.nodeName"),
    "secrets": (_NAMESPACE, "type"),
    "services": (_NAMESPACE, "spec.clusterIP", "spec.type"),
}
# Two kinds word their refusal in a way of their own.
_REFUSALS: Final = {
    "jobs.batch": 'field label "{}" not supported for Job',
    "resourceslices.resource.k8s.io": (
        "field label not supported for resource.k8s.io/v1, Kind=ResourceSlice: {}"
    ),
}


def check_selectable(form: Resource, selector: FieldSelector) -> None:
    """Raises BadRequest, in Kubernetes' words, for the first field by which it does not select the kind."""
    kind = form.stored
    fields = (
        _FIELDS.get(kind.resource) if kind.is_built_in else (_NAMESPACE,) * kind.namespaced + form.selectable
    )
    for path in sorted(one.path for one in selector.requirements):
        if path == _NAME or path in ((_NAMESPACE,) if fields is None else fields):
            continue
        if fields is None:
            raise BadRequest(f'"{path[:200]}" is not a known field selector: only "{_NAME}", "{_NAMESPACE}"')
        raise BadRequest(_REFUSALS.get(kind.resource, "field label not supported: {}").format(path[:200]))
