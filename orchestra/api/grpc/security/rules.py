"""The rights that a caller needs for each method of a master's gRPC API.

Access control checks all rights of a request before the handler runs. A master refuses to start if one of its
methods has no rule.

In Orchestra's own API group, `members` are the masters and `snapshots` are backups of the store.
"""

from collections.abc import Mapping, Sequence
from typing import Any, Final

from orchestra.api.grpc.request_info import RIGHTS, access_rule_for
from orchestra.objects.kinds import (
    API_SERVICE,
    CUSTOM_RESOURCE_DEFINITION,
    MUTATING_WEBHOOK_CONFIGURATION,
    VALIDATING_WEBHOOK_CONFIGURATION,
)
from orchestra.objects.kinds.registry import Registry
from orchestra.security.access.calls import (
    AccessRule,
    any_user,
    no_credentials,
    requires_orchestra_right,
    requires_right,
)
from orchestra.security.auth.model import EVERYTHING, ORCHESTRA_API_GROUP, Attributes
from orchestra.security.auth.node_authorizer import CONNECT_AGENT, JOIN_AGENT, JOIN_MASTER

# The right to read the mesh's status, which has the nodes' names and addresses.
READ_MESH: Final = Attributes("list", "", "nodes")
# The kinds that register webhooks (a CustomResourceDefinition for conversion) or aggregated API servers.
_EXTENSIONS: Final = (
    MUTATING_WEBHOOK_CONFIGURATION,
    VALIDATING_WEBHOOK_CONFIGURATION,
    CUSTOM_RESOURCE_DEFINITION,
    API_SERVICE,
)


def _usage_rule(resource: str) -> AccessRule:
    """Returns the rule for reading the resource usage of nodes or pods, as in Kubernetes' metrics API."""
    return lambda request: (
        Attributes(
            "get" if request.name else "list",
            "metrics.k8s.io",
            resource,
            namespace=getattr(request, "namespace", ""),
            name=request.name,
        ),
    )


def _admin_rule(verb: str, resource: str, *fields: str) -> AccessRule:
    """Returns the rule for a method that needs cluster-admin, because its caller could gain all other rights.

    The rule requires two rights: `verb` on `resource`, so that the audit log shows what was requested, and
    EVERYTHING. `fields` are the request's fields that can name the target; at most one of them is set.
    """
    return lambda request: (
        Attributes(
            verb, ORCHESTRA_API_GROUP, resource, name="".join(getattr(request, each) for each in fields)
        ),
        EVERYTHING,
    )


def _named_rule(right: Attributes, field: str) -> AccessRule:
    """Returns a rule that needs one right, for the object whose name is in a field of the request."""
    return lambda request: (right._replace(name=getattr(request, field)),)


def pull_rule(request: Any) -> Sequence[Attributes]:
    if request.namespace and not request.node:
        # Its pods would get the same image, with the same secrets. The right to create pods is not enough,
        # since each node has it for its mirror pods.
        return (Attributes("create", "apps", "statefulsets", request.namespace),)
    return (Attributes("create", "", "nodes", name=request.node, subresource="images"),)


def _review_access_rule(request: Any) -> Sequence[Attributes]:
    right = Attributes("create", "authorization.k8s.io", "subjectaccessreviews")
    # `local` marks a LocalSubjectAccessReview, which is confined to the namespace of the reviewed action.
    if request.local:
        right = right._replace(resource="localsubjectaccessreviews", namespace=request.action.namespace)
    return (right,)


def _read_backup_rule(request: Any) -> Sequence[Attributes]:
    read_snapshots = Attributes("get", ORCHESTRA_API_GROUP, "snapshots")
    # `volumes` asks for the data in volumes too, which may be anything, including credentials.
    return (read_snapshots, EVERYTHING) if request.volumes else (read_snapshots,)


# The rules by service and method.
_SERVICES: Final[Mapping[str, Mapping[str, AccessRule]]] = {
    # `rules_for` adds the rules for this service's other methods, such as Get and List.
    "api.v1.Objects": {
        "Kinds": any_user,
        "Evict": lambda request: (
            Attributes(
                "create",
                "",
                "pods",
                request.metadata.namespace,
                request.metadata.name,
                subresource="eviction",
            ),
        ),
    },
    "api.v1.Logs": {
        "Read": lambda request: (
            Attributes("get", "", "pods", request.namespace, request.pod, subresource="log"),
        ),
        "ListDeleted": lambda request: (
            Attributes("get", "", "pods", request.namespace, request.name, subresource="log"),
            Attributes("get" if request.name else "list", "", "pods", request.namespace, request.name),
        ),
    },
    # The handler checks the rights, because only the stream's first message names the pod.
    "streams.v1.Streams": {"Open": any_user},
    "metrics.v1.Metrics": {
        "Nodes": _usage_rule("nodes"),
        "Pods": _usage_rule("pods"),
        # Returns the data for the kubelet's stats and metrics endpoints.
        "Stats": _named_rule(Attributes("get", "", "nodes", subresource="proxy"), "name"),
    },
    # The handlers omit or refuse what the caller may not read. Those of CopyHistory and AddMarks refuse
    # callers that are not masters.
    "insight.v1.Insight": dict.fromkeys(
        (
            "Overview",
            "Why",
            "WhyUrl",
            "History",
            "Claims",
            "ListTraffic",
            "Exposure",
            "AccessLog",
            "CopyHistory",
            "AddMarks",
        ),
        any_user,
    )
    | {"ListDestinations": requires_right(Attributes("list", "", "secrets", "kube-system"))},
    "images.v1.Images": {
        method: _named_rule(Attributes(verb, "", "nodes", subresource="images"), "node")
        for method, verb in (("List", "get"), ("Remove", "delete"), ("Prune", "delete"))
    }
    | {"Pull": pull_rule},
    "api.v1.Cluster": {
        "Version": requires_right(Attributes("get", path="/version")),
        "Status": requires_orchestra_right("get", "members"),
        "Actors": requires_orchestra_right("get", "members"),
        "Members": requires_orchestra_right("list", "members"),
        "AddMember": _admin_rule("create", "members", "name"),
        "RemoveMember": _admin_rule("delete", "members", "member"),
        "PromoteMember": _admin_rule("update", "members", "member"),
        "MoveLeader": _admin_rule("update", "members", "member"),
        "Snapshot": requires_orchestra_right("get", "snapshots"),
        # The certificate of the home CA is public.
        "HomeRoot": any_user,
        "CheckExtensions": lambda request: [
            Attributes("list", kind.group, kind.plural) for kind in _EXTENSIONS
        ],
    },
    # The handler checks the rights, which include one for each pod that it evicts.
    "drains.v1.Drains": {"Step": any_user},
    # An invited machine can reach every node and pod.
    "sites.v1.Sites": {
        "Status": requires_right(READ_MESH),
        "SetEncryption": _admin_rule("update", "mesh"),
        "RotateKeys": _admin_rule("update", "mesh"),
        "Invite": _admin_rule("create", "meshinvitations", "name"),
        "RevokeInvitation": _admin_rule("delete", "meshinvitations", "name"),
    },
    "vpn.v1.Vpn": {
        # The handlers require further rights for the clients of other users.
        **dict.fromkeys(
            ("AddClient", "RenewClient"),
            _named_rule(Attributes("create", ORCHESTRA_API_GROUP, "vpnclients"), "name"),
        ),
        **dict.fromkeys(("RemoveClient", "ListClients"), any_user),
        "GetGateway": requires_orchestra_right("list", "vpnclients"),
        "SetGateway": _admin_rule("update", "vpngateways", "node"),
        "QueryGateway": _admin_rule("get", "vpngateways", "node"),
    },
    "backups.v1.Backups": {
        "Read": _read_backup_rule,
        "HasVolume": requires_orchestra_right("get", "snapshots"),
        "PutVolume": _admin_rule("update", "snapshots"),
        "RunRestic": _admin_rule("update", "snapshots"),
        "CreateFiles": _admin_rule("update", "snapshots"),
    },
    # Backups have the data and the Secrets of all namespaces.
    "recovery.v1.Recovery": {
        "List": _admin_rule("list", "restores"),
        "Read": _admin_rule("get", "snapshots", "name"),
        "Restore": _admin_rule("create", "restores"),
        "GetRun": _admin_rule("get", "restores", "id"),
        "CancelRun": _admin_rule("delete", "restores", "id"),
    },
    "ledger.v1.BackupLedger": {
        "GetReport": lambda request: (
            Attributes("list", ORCHESTRA_API_GROUP, "members"),
            Attributes("list", "", "persistentvolumes"),
            Attributes("list", "", "pods"),
        ),
        # A backup pauses the pods of all tenants, and makes an older one expire.
        "BackUp": _admin_rule("create", "snapshots"),
        # A caller who chooses the destination and the password gets the cluster's keys.
        "Enable": _admin_rule("update", "backupsettings"),
        "ChangePassword": _admin_rule("update", "backupsettings"),
        "Disable": _admin_rule("delete", "backupsettings"),
        "CheckMaster": _admin_rule("get", "backupsettings"),
        "GetPreview": _admin_rule("get", "backupsettings"),
        "Choose": _admin_rule("update", "backupsettings"),
    },
    # A fault stops the pods of all tenants, and a probe reaches their Services.
    "faults.v1.Faults": {
        "Inject": _admin_rule("create", "faults"),
        "Undo": _admin_rule("delete", "faults", "id"),
        "List": requires_orchestra_right("list", "faults"),
        "Get": _named_rule(Attributes("get", ORCHESTRA_API_GROUP, "faults"), "id"),
        "StartProbe": _admin_rule("create", "probes", "node"),
        "ReadProbe": _admin_rule("get", "probes"),
    },
    "faults.v1.FaultHolders": {
        "Execute": lambda request: (
            Attributes(
                "update" if request.order.id else "get", ORCHESTRA_API_GROUP, "faults", "", request.order.id
            ),
            EVERYTHING,
        ),
        # The handler checks the fault's secret.
        "Report": no_credentials,
    },
    "agent.v1.Agents": {
        # Session's handler checks the name of the node that registers. The Push calls must present a random
        # ID that was sent only to that node.
        **dict.fromkeys(("Session", "PushLog", "PushStream", "PushUsage"), requires_right(CONNECT_AGENT)),
        "Attend": _named_rule(CONNECT_AGENT, "node"),
        "FindImage": requires_right(CONNECT_AGENT),
        # The handler checks that the pod is on that node, and the rights of the pod's deployers.
        "QueryContainers": _named_rule(CONNECT_AGENT, "node"),
        "ReportKeptLogs": _named_rule(CONNECT_AGENT, "node"),
        "HandOverAddresses": _named_rule(CONNECT_AGENT, "node"),
    },
    "identity.v1.Identity": {
        "Join": _named_rule(JOIN_AGENT, "name"),
        "Renew": requires_right(CONNECT_AGENT),
        "IssueServingCertificate": requires_right(CONNECT_AGENT),
        # The handler checks the rights, which differ for nodes and users.
        "CreateToken": any_user,
    },
    "access.v1.Reviews": {
        **dict.fromkeys(("WhoAmI", "CanI", "Rules", "Authorities"), any_user),
        **dict.fromkeys(("CreateSession", "EndSession"), any_user),
        "ReviewAccess": _review_access_rule,
        **dict.fromkeys(
            ("ReviewToken", "ReviewCertificate"),
            requires_right(Attributes("create", "authentication.k8s.io", "tokenreviews")),
        ),
    },
    "access.v1.SignIn": {
        # The provider decides who is which user, so choosing it is as powerful as creating users.
        **dict.fromkeys(("Enable", "Disable"), _admin_rule("update", "security")),
        "Status": requires_orchestra_right("get", "security"),
        # These are the steps of `orchestra login` and `logout`, whose caller has no credentials yet.
        **dict.fromkeys(("BeginLogin", "FinishLogin", "Refresh", "Logout"), no_credentials),
    },
    "access.v1.Access": {
        "CreateJoinToken": _admin_rule("create", "jointokens"),
        "CreateUser": _admin_rule("create", "users", "name"),
        "ListCredentials": requires_orchestra_right("list", "credentials"),
        **dict.fromkeys(
            ("Revoke", "RevokeAccess"),
            _admin_rule("delete", "credentials", "token", "user", "node", "master"),
        ),
        "AdmitUser": _admin_rule("update", "users", "name"),
        "Status": requires_orchestra_right("get", "security"),
        **dict.fromkeys(
            ("Secure", "RotateAuthority", "RotateSecretKey", "Encrypt"), _admin_rule("update", "security")
        ),
        "ExportKeyring": _admin_rule("export", "keyrings"),
        "JoinMaster": _named_rule(JOIN_MASTER, "name"),
    },
}


def rules_for(kinds: Registry) -> Mapping[str, AccessRule]:
    """Returns the rule of each method, by its gRPC path."""
    return {
        **{f"/orchestra.api.v1.Objects/{method}": access_rule_for(kinds, method) for method in RIGHTS},
        **{
            f"/orchestra.{service}/{method}": rule
            for service, rules in _SERVICES.items()
            for method, rule in rules.items()
        },
    }
