"""Keeps the annotations that Orchestra adds to users' objects out of the plans of Terraform and OpenTofu.

Their Kubernetes provider ignores annotations in the domain `kubernetes.io`, and plans to remove any other
annotation that the user's configuration lacks. Orchestra's annotations cannot be renamed into that domain,
because users' programs and agents read them.

So `rendering.py` omits them when it sends a single object to this provider, which it recognizes by its
User-Agent. The provider's updates may then lack them, so `writing.py` keeps such an update from deleting
them. Argo CD, Flux and kubectl compare only what a manifest sets, and get all annotations.
"""

from typing import Final

from orchestra.objects.kinds import ApiObject, Kind

# The provider's User-Agent is "HashiCorp/1.0 Terraform/VERSION", also under OpenTofu. Its first word is the
# field manager of the provider's writes.
_FIELD_MANAGER: Final = "HashiCorp"
# Admission and `orchestra exposure` add these to every kind that can have a port or a host name.
_EXPOSURE: Final = ("exposure", "exposure-scope")
# Orchestra can scale an idle workload to zero, and marks it with the first.
_WORKLOAD_ANNOTATIONS: Final = ("asleep", "exempt-settings", *_EXPOSURE)
# By kind, the annotations that Orchestra adds, without their prefix `orchestra.dev/`. Each holds some state
# of Orchestra's own, whose meaning does not matter here.
_ANNOTATION_NAMES: Final = {
    "APIService": ("namespaced-resources",),
    "CronJob": ("exempt-settings", "rescheduled", *_EXPOSURE),
    "DaemonSet": ("exempt-settings", *_EXPOSURE),
    **dict.fromkeys(("GRPCRoute", "HTTPRoute", "Service", "TCPRoute", "TLSRoute"), _EXPOSURE),
    "Deployment": _WORKLOAD_ANNOTATIONS,
    "Gateway": ("certificate-status", "exposure"),
    "Ingress": ("certificate-status", *_EXPOSURE),
    "Job": ("exempt-settings", "previous-run", *_EXPOSURE),
    "ListenerSet": ("certificate-status",),
    "PersistentVolume": (
        "claim-deleted",
        "copies",
        "access",
        "copy-nodes",
        "copy-problem",
        "copy-source",
        "degraded",
        "erase",
        "erased-on",
        "failure",
        "found",
        "hold",
        "link-secret",
        "mirror",
        "mirror-nodes",
        "missing-copies",
        "moved-to-class",
        "no-failover",
        "overwritten-on",
        "provided",
        "quota",
        "replica",
        "restored-from",
        "version",
    ),
    "Pod": ("long-lease", "own-toleration", "pod-security", *_EXPOSURE),
    "ReplicaSet": _WORKLOAD_ANNOTATIONS,
    "ReplicationController": _WORKLOAD_ANNOTATIONS,
    "Secret": ("certificate-sha256", "issuer", "token"),
    "StatefulSet": _WORKLOAD_ANNOTATIONS,
}
# The same annotations, with their full keys.
ADDED_ANNOTATIONS: Final = {
    kind: tuple(f"orchestra.dev/{name}" for name in names) for kind, names in _ANNOTATION_NAMES.items()
}


def hidden_annotations(user_agent: str, kind_name: str) -> tuple[str, ...]:
    """Returns the keys of the annotations to hide from Terraform, or nothing for any other client."""
    return ADDED_ANNOTATIONS.get(kind_name, ()) if user_agent.startswith(f"{_FIELD_MANAGER}/") else ()


def without_hidden_annotations(user_agent: str, kind: Kind, encoded: bytes) -> bytes:
    """Removes the hidden annotations from a serialized object, if the User-Agent is Terraform's."""
    keys = hidden_annotations(user_agent, kind.kind)
    if not keys:
        return encoded
    from orchestra.objects.ownership.hidden_annotations import hidden_from

    obj: ApiObject = kind.message.FromString(encoded)
    for key in hidden_from(_FIELD_MANAGER, keys, obj):
        del obj.metadata.annotations[key]
    filtered: bytes = obj.SerializeToString()
    return filtered
