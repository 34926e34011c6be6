"""Confines a node's credential to its own objects, as Kubernetes' admission plugin NodeRestriction does.

What agents report in their sessions is checked in `control/agents`, token requests in
`api/requests/tokens.py`, and PodCertificateRequests in `../admission/pod_certificates.py`, not here.
"""

from collections.abc import Callable, Iterator, Mapping
from typing import TYPE_CHECKING, Any, Final

from orchestra.apiserver.admission.contract import CREATE, DELETE, UPDATE, Request
from orchestra.informers import BY_NODE, Informer
from orchestra.objects import kinds
from orchestra.objects.certificate_requests import parse_certificate_request
from orchestra.objects.codec.zero_values import same
from orchestra.objects.copying import copy_of
from orchestra.objects.kinds import Kind
from orchestra.objects.names import is_restricted_node_label
from orchestra.objects.nodes import LEASE_NAMESPACE
from orchestra.objects.pods.references import config_references
from orchestra.objects.pods.service_accounts import account_of, projected_certificates, projected_tokens
from orchestra.objects.pods.static_pods import MIRROR, mirrored_hash
from orchestra.objects.volumes import are_bound, claim_names
from orchestra.pb import core
from orchestra.security.auth.model import NODE_PREFIX, Attributes

if TYPE_CHECKING:
    from orchestra.pb import certificates, storage

_KUBELET_SIGNERS: Final = ("kubernetes.io/kubelet-serving", "kubernetes.io/kube-apiserver-client-kubelet")
# The fields of a PersistentVolumeClaim's status that a node writes when it has resized the volume.
_RESIZE_FIELDS: Final = ("capacity", "conditions", "allocatedResources", "allocatedResourceStatuses")
# The masters store data about a Node in its annotations with this prefix.
_MASTERS_PREFIX: Final = "orchestra.dev/"


def is_bound(cache: Callable[[Kind], Informer[Any]], node: str, attributes: Attributes) -> bool:
    """Whether the named object's spec.nodeName is `node`, or a pod on that node uses the object.

    `attributes` are those of the request to authorize, and name the object. `cache` returns the informer of a
    kind.
    """
    kind = kinds.BY_PLURAL[attributes.resource]
    namespace = attributes.namespace
    name = attributes.name
    if kind in (kinds.POD, kinds.POD_CERTIFICATE_REQUEST, kinds.RESOURCE_SLICE, kinds.VOLUME_ATTACHMENT):
        found = cache(kind).get(namespace, name)
        return found is not None and found.spec.nodeName == node
    if kind is kinds.PERSISTENT_VOLUME:
        volume = cache(kind).get("", name)
        if volume is None:
            return False
        kind = kinds.PERSISTENT_VOLUME_CLAIM
        namespace = volume.spec.claimRef.namespace
        name = volume.spec.claimRef.name
    # A node writes its mirror pods itself, so their references must not give it access to anything.
    pods = [pod for pod in cache(kinds.POD).by_index(BY_NODE, node) if not mirrored_hash(pod)]
    if any(pod.metadata.namespace == namespace and _uses(pod, kind, name) for pod in pods):
        return True
    return kind is kinds.SECRET and any((namespace, name) in _csi_secrets(cache, pod) for pod in pods)


def _csi_secrets(cache: Callable[[Kind], Informer[Any]], pod: core.Pod) -> Iterator[tuple[str, str]]:
    """Yields the namespace and the name of each Secret that a node passes to the drivers of a pod's volumes.

    The Secrets for a driver's controller are not among them.
    """
    namespace = pod.metadata.namespace
    for volume in pod.spec.volumes:
        if name := volume.volumeSource.csi.nodePublishSecretRef.name:
            yield namespace, name
    for claim_name in claim_names(pod):
        # Both caches are started at once, because the authorizer waits only once for new caches to fill.
        volumes = cache(kinds.PERSISTENT_VOLUME)
        claim = cache(kinds.PERSISTENT_VOLUME_CLAIM).get(namespace, claim_name)
        bound = None if claim is None else volumes.get("", claim.spec.volumeName)
        # A claim may name any volume. It is bound only if the volume names it too.
        if claim is not None and bound is not None and are_bound(claim, bound):
            source = bound.spec.persistentVolumeSource.csi
            for secret in (
                source.nodeStageSecretRef,
                source.nodePublishSecretRef,
                source.nodeExpandSecretRef,
            ):
                if secret.name:
                    yield secret.namespace, secret.name


def _uses(pod: core.Pod, kind: Kind, name: str) -> bool:
    if kind is kinds.SERVICE_ACCOUNT:
        return account_of(pod) == name
    if kind is kinds.PERSISTENT_VOLUME_CLAIM:
        return name in claim_names(pod)
    if kind is kinds.RESOURCE_CLAIM:
        named = (each.resourceClaimName for each in pod.spec.resourceClaims)
        generated = (each.resourceClaimName for each in pod.status.resourceClaimStatuses)
        return name in (*named, *generated, pod.status.extendedResourceClaimStatus.resourceClaimName)
    return (kind.singular, name) in config_references(pod)


def write_refusal(node: str, request: Request[Any]) -> str:
    """Returns why a node may not make a write, or "" if it may."""
    kind = request.kind
    if kind is kinds.NODE:
        return _node_refusal(node, request)
    if kind is kinds.POD:
        return _pod_refusal(node, request)
    if kind is kinds.PERSISTENT_VOLUME_CLAIM:
        return _claim_refusal(node, request)
    if kind is kinds.LEASE and request.namespace != LEASE_NAMESPACE:
        return f'can only access leases in the "{LEASE_NAMESPACE}" system namespace'
    if kind in (kinds.LEASE, kinds.CSI_NODE) and _name_of(request) != node:
        what = "node lease" if kind is kinds.LEASE else kind.kind
        return f"can only access {what} with the same name as the requesting node"
    if kind is kinds.RESOURCE_SLICE and request.operation is not UPDATE and request.obj.spec.nodeName != node:
        verb = request.operation.lower()
        return f"can only {verb} ResourceSlice with the same NodeName as the requesting node"
    if kind is kinds.CERTIFICATE_SIGNING_REQUEST and request.operation is CREATE:
        return _signing_request_refusal(node, request.obj)
    return ""


def _name_of(request: Request) -> str:
    """Returns metadata.name. `Request.name` would return `generateName` until a name is generated."""
    name: str = (request.old or request.obj).metadata.name
    return name


def _stores_metadata(request: Request) -> bool:
    """Whether a write can change the object's metadata.

    In Kubernetes' REST API, even a status update can change labels and annotations. In Orchestra's own gRPC
    API, a status update stores only the status.
    """
    return not request.subresource or request.write_options.subresource_writes_metadata


def _changed_keys(new: Mapping[str, str], old: Mapping[str, str]) -> list[str]:
    return sorted(key for key in {*new, *old} if new.get(key) != old.get(key))


def _node_refusal(node: str, request: Request[core.Node]) -> str:
    if _name_of(request) != node:
        return f'node "{node}" is not allowed to modify node "{_name_of(request)}"'
    if request.operation is DELETE or not _stores_metadata(request):
        return ""
    new = request.obj
    old = request.old or core.Node()
    if new.spec.HasField("configSource") and new.spec.configSource != old.spec.configSource:
        return f'node "{node}" is not allowed to update configSource to a new non-nil configSource'
    if request.operation is UPDATE:
        if not same(core.NodeSpec(taints=new.spec.taints), core.NodeSpec(taints=old.spec.taints)):
            return f'node "{node}" is not allowed to modify taints'
        if list(new.metadata.ownerReferences) != list(old.metadata.ownerReferences):
            return f'node "{node}" is not allowed to modify ownerReferences'
    changed = _changed_keys(new.metadata.labels, old.metadata.labels)
    if labels := ", ".join(filter(is_restricted_node_label, changed)):
        if request.operation is CREATE:
            return f'node "{node}" is not allowed to set the following labels: {labels}'
        return f"is not allowed to modify labels: {labels}"
    if request.subresource:
        # The checks below are needless. A status write never stores the spec, and even over REST it ignores
        # changes to annotations with _MASTERS_PREFIX (see `write_metadata` in `objects/generic/requests.py`).
        return ""
    # Kubernetes has neither of the next two rules. A node that chose its podCIDRs could attract the traffic
    # for other nodes' pods, and the masters trust the annotations with _MASTERS_PREFIX.
    if new.spec.podCIDRs and new.spec.podCIDRs != old.spec.podCIDRs:
        return f'node "{node}" is not allowed to choose its podCIDRs'
    changed = _changed_keys(new.metadata.annotations, old.metadata.annotations)
    if annotations := ", ".join(key for key in changed if key.startswith(_MASTERS_PREFIX)):
        return f'node "{node}" is not allowed to modify annotations: {annotations}'
    return ""


def _pod_refusal(node: str, request: Request[core.Pod]) -> str:
    new = request.obj
    subresource = request.subresource
    if subresource not in ("", "status", "eviction"):
        return f"unexpected pod subresource \"{subresource}\", only 'status' and 'eviction' are allowed"
    if request.operation is CREATE:
        return _mirror_refusal(node, new)
    if request.operation is UPDATE and not subresource:
        return f'unexpected operation "UPDATE", node "{node}" can only create and delete mirror pods'
    old = request.existing
    if old.spec.nodeName != node:
        action = {"": "delete", "status": "update pod status for", "eviction": "evict"}[subresource]
        return f'node "{node}" can only {action} pods with spec.nodeName set to itself'
    if subresource != "status":
        return ""
    if _stores_metadata(request) and new.metadata.labels != old.metadata.labels:
        return f'node "{node}" cannot update labels through pod status'
    if list(new.status.resourceClaimStatuses) != list(old.status.resourceClaimStatuses):
        return f'node "{node}" cannot update resource claim statuses'
    if new.status.extendedResourceClaimStatus != old.status.extendedResourceClaimStatus:
        return f'node "{node}" cannot update extended resource claim status'
    return ""


def _mirror_refusal(node: str, pod: core.Pod) -> str:
    owners = pod.metadata.ownerReferences
    if not mirrored_hash(pod):
        return f'pod does not have "{MIRROR}" annotation, node "{node}" can only create mirror pods'
    if pod.spec.nodeName != node:
        return f'node "{node}" can only create pods with spec.nodeName set to itself'
    if [(each.apiVersion, each.kind, each.name, each.controller) for each in owners] != [
        ("v1", kinds.NODE.kind, node, True)
    ]:
        return f'node "{node}" can only create pods with a single controller owner reference set to itself'
    if owners[0].blockOwnerDeletion:
        return f'node "{node}" must not set blockOwnerDeletion on an owner reference'
    if resource := _referenced_resource(pod):
        return f'node "{node}" can not create pods that reference {resource}'
    return ""


def _referenced_resource(pod: core.Pod) -> str:
    """Returns the resource name of some API object that a pod refers to, or "" if there is none."""
    spec = pod.spec
    sources = [volume.volumeSource for volume in spec.volumes]
    configs = {kind for kind, _ in config_references(pod)}
    is_referenced = {
        "serviceaccounts": spec.serviceAccountName or list(projected_tokens(pod)),
        "secrets": "secret" in configs or spec.imagePullSecrets,
        "configmaps": "configmap" in configs,
        "podcertificates": list(projected_certificates(pod)),
        "resourceclaims": spec.resourceClaims,
        "persistentvolumeclaims": claim_names(pod),
        "csidrivers": any(source.HasField("csi") for source in sources),
    }
    return next((resource for resource, found in is_referenced.items() if found), "")


def _claim_refusal(node: str, request: "Request[storage.PersistentVolumeClaim]") -> str:
    if request.subresource != "status":
        return "may only update PVC status"
    new = copy_of(request.obj)
    old = copy_of(request.existing)
    for claim in (new, old):
        claim.metadata.ClearField("resourceVersion")
        claim.metadata.ClearField("managedFields")
        for field in _RESIZE_FIELDS:
            claim.status.ClearField(field)
    is_same = same(new.status, old.status)
    if is_same and _stores_metadata(request):
        is_same = same(new.metadata, old.metadata) and same(new.spec, old.spec)
    if is_same:
        return ""
    return f'node "{node}" is not allowed to update fields other than status.capacity and status.conditions'


def _signing_request_refusal(node: str, csr: "certificates.CertificateSigningRequest") -> str:
    if csr.spec.signerName not in _KUBELET_SIGNERS:
        return ""
    try:
        common_names = parse_certificate_request(csr.spec.request).names
    except ValueError as problem:
        return f"unable to parse csr: it {problem}"
    if common_names == (NODE_PREFIX + node,):
        return ""
    return f"can only create a node CSR with CN={NODE_PREFIX}{node}"
