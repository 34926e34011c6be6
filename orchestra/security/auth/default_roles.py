"""The ClusterRoles and ClusterRoleBindings that every cluster has.

They also name Kubernetes' kinds that Orchestra lacks, so that an `admin` can grant the roles of ordinary
manifests. Source: Kubernetes, "Using RBAC Authorization", "Default roles and role bindings".
"""

from typing import Final

from orchestra.pb import meta, rbac
from orchestra.security.auth.model import (
    AUTHENTICATED,
    ISSUER_PATHS,
    ORCHESTRA_GROUP,
    SERVICE_ACCOUNTS,
    SUPERUSERS,
)

# "false" on a default role or binding: the master leaves it as it is.
AUTO_UPDATE: Final = "rbac.authorization.kubernetes.io/autoupdate"
_GROUP: Final = "rbac.authorization.k8s.io"
_DISCOVERY: Final = (
    *("/api", "/api/*", "/apis", "/apis/*", "/healthz", "/livez", "/openapi", "/openapi/*", "/readyz"),
    *("/version", "/version/"),
)
_ISSUER_DISCOVERY: Final = "system:service-account-issuer-discovery"
_READ: Final = "get list watch"
_WRITE: Final = "create delete deletecollection patch update"
_REACHING: Final = "pods/attach pods/exec pods/portforward pods/proxy services/proxy"
# By API group: what `edit` writes, and `view` reads together with its status.
_WORKLOADS: Final = {
    "": "persistentvolumeclaims pods replicationcontrollers services",
    "apps": "daemonsets deployments replicasets statefulsets",
    "autoscaling": "horizontalpodautoscalers",
    "batch": "cronjobs jobs",
    "networking.k8s.io": "ingresses",
    "policy": "poddisruptionbudgets",
    "resource.k8s.io": "resourceclaims",
}
_WITHOUT_STATUS: Final = {
    "": "configmaps events replicationcontrollers/scale serviceaccounts",
    "apps": "deployments/scale replicasets/scale statefulsets/scale",
    "networking.k8s.io": "networkpolicies",
    "resource.k8s.io": "resourceclaimtemplates",
}


def _rule(verbs: str, group: str, resources: str) -> rbac.PolicyRule:
    return rbac.PolicyRule(verbs=verbs.split(), apiGroups=[group], resources=resources.split())


def _metadata(name: str) -> meta.ObjectMeta:
    labels = {"kubernetes.io/bootstrapping": "rbac-defaults"}
    return meta.ObjectMeta(name=name, labels=labels, annotations={AUTO_UPDATE: "true"})


def _role(name: str, *rules: rbac.PolicyRule, part_of: str = "") -> rbac.ClusterRole:
    """Without rules, it collects those of the roles that are part of it."""
    role = rbac.ClusterRole(metadata=_metadata(name), rules=rules)
    if part_of:
        role.metadata.labels[f"{_GROUP}/aggregate-to-{part_of}"] = "true"
    if not rules:
        role.aggregationRule.clusterRoleSelectors.add(matchLabels={f"{_GROUP}/aggregate-to-{name}": "true"})
    return role


def default_roles() -> list[rbac.ClusterRole]:
    """Parts come before the roles that collect them."""
    edited = (*_WORKLOADS.items(), *_WITHOUT_STATUS.items())
    return [
        _role("cluster-admin", _rule("*", "*", "*"), rbac.PolicyRule(verbs=["*"], nonResourceURLs=["*"])),
        _role("system:discovery", rbac.PolicyRule(verbs=["get"], nonResourceURLs=_DISCOVERY)),
        _role(
            "system:auth-delegator",
            _rule("create", "authentication.k8s.io", "tokenreviews"),
            _rule("create", "authorization.k8s.io", "subjectaccessreviews"),
        ),
        _role(_ISSUER_DISCOVERY, rbac.PolicyRule(verbs=["get"], nonResourceURLs=ISSUER_PATHS)),
        _role(
            "system:aggregate-to-view",
            *(_rule(_READ, group, resources) for group, resources in edited),
            *(
                _rule(_READ, group, f"{names} ".replace(" ", "/status "))
                for group, names in _WORKLOADS.items()
            ),
            _rule(_READ, "", "endpoints limitranges namespaces namespaces/status pods/log resourcequotas"),
            _rule(_READ, "apps", "controllerrevisions"),
            _rule(_READ, "discovery.k8s.io", "endpointslices"),
            _rule(_READ, "metrics.k8s.io", "nodes pods"),
            part_of="view",
        ),
        _role(
            "system:aggregate-to-edit",
            *(_rule(_WRITE, group, resources) for group, resources in edited),
            _rule(f"{_READ} {_WRITE}", "", f"{_REACHING} secrets"),
            _rule(f"{_READ} {_WRITE}", "coordination.k8s.io", "leases"),
            _rule("create", "", "pods/eviction serviceaccounts/token"),
            _rule("impersonate", "", "serviceaccounts"),
            part_of="edit",
        ),
        _role(
            "system:aggregate-to-admin",
            _rule(f"{_READ} {_WRITE}", _GROUP, "rolebindings roles"),
            _rule("create", "authorization.k8s.io", "localsubjectaccessreviews"),
            part_of="admin",
        ),
        _role("image-puller", _rule("get list", ORCHESTRA_GROUP, "images")),
        _role("image-pusher", _rule("create delete get list", ORCHESTRA_GROUP, "images")),
        _role("view", part_of="edit"),
        _role("edit", part_of="admin"),
        _role("admin"),
    ]


def default_bindings() -> list[rbac.ClusterRoleBinding]:
    """Each has the name of its role."""
    return [
        rbac.ClusterRoleBinding(
            metadata=_metadata(role),
            subjects=[rbac.Subject(kind="Group", apiGroup=_GROUP, name=group)],
            roleRef=rbac.RoleRef(apiGroup=_GROUP, kind="ClusterRole", name=role),
        )
        for role, group in (
            ("cluster-admin", SUPERUSERS),
            ("system:discovery", AUTHENTICATED),
            (_ISSUER_DISCOVERY, SERVICE_ACCOUNTS),
        )
    ]
