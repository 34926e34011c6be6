"""Keeps the annotations that Orchestra adds to users' objects out of the plans of Terraform and OpenTofu.

Their Kubernetes provider ignores annotations in the domain `kubernetes.io`, and plans to remove each other
one that the configuration lacks. Ours cannot move: agents of earlier releases and users' programs read them.
So `rendering.py` leaves them out of the single objects that it sends to this provider, which it knows by its
User-Agent. The provider sometimes replaces all annotations of an object, so `writing.py` has the store keep
the hidden ones. Argo CD, Flux and kubectl compare only what a manifest sets, and see all annotations.
"""

from typing import Final

from orchestra.objects.kinds import ApiObject, Kind

# The provider's User-Agent is "HashiCorp/1.0 Terraform/VERSION", also under OpenTofu. Its first word is the
# field manager of the provider's writes.
_MANAGER: Final = "HashiCorp"
_WORKLOAD: Final = ("asleep",)
_NAMES: Final = {
    "APIService": ("namespaced-resources",),
    "Deployment": _WORKLOAD,
    "Gateway": ("certificate-status",),
    "Ingress": ("certificate-status",),
    "PersistentVolume": (
        "claim-deleted",
        "copies",
        "copy-nodes",
        "erase",
        "erased-on",
        "failure",
        "found",
        "hold",
        "no-failover",
        "provided",
        "quota",
        "replica",
        "version",
    ),
    "Pod": ("own-toleration", "pod-security"),
    "ReplicaSet": _WORKLOAD,
    "ReplicationController": _WORKLOAD,
    "Secret": ("certificate-sha256", "issuer", "token"),
    "StatefulSet": _WORKLOAD,
}
# By kind, the annotations that controllers, admission and Orchestra's commands write.
ADDED_ANNOTATIONS: Final = {
    kind: tuple(f"orchestra.dev/{name}" for name in names) for kind, names in _NAMES.items()
}


def hidden_annotations(user_agent: str, kind_name: str) -> tuple[str, ...]:
    """Returns the annotations that a client does not see, unless it has written them itself."""
    return ADDED_ANNOTATIONS.get(kind_name, ()) if user_agent.startswith(f"{_MANAGER}/") else ()


def as_seen_by(user_agent: str, kind: Kind, encoded: bytes) -> bytes:
    """Returns an encoded object as it is sent to the client with this User-Agent."""
    keys = hidden_annotations(user_agent, kind.kind)
    if not keys:
        return encoded
    from orchestra.objects.ownership.hidden_annotations import hidden_from

    obj: ApiObject = kind.message.FromString(encoded)
    for key in hidden_from(_MANAGER, keys, obj):
        del obj.metadata.annotations[key]
    shown: bytes = obj.SerializeToString()
    return shown
