"""What each method of the API port asks for. A method that is missing here keeps the master from starting."""

from collections.abc import Mapping, Sequence
from typing import Any, Final

from orchestra.api.grpc.request_info import RIGHTS, rule_of
from orchestra.objects.kinds import (
    API_SERVICE,
    CUSTOM_RESOURCE_DEFINITION,
    MUTATING_WEBHOOK_CONFIGURATION,
    VALIDATING_WEBHOOK_CONFIGURATION,
)
from orchestra.objects.kinds.registry import Registry
from orchestra.security.access.calls import AccessRule, any_user, requires_orchestra_right, requires_right
from orchestra.security.auth.model import EVERYTHING, ORCHESTRA_GROUP, Attributes
from orchestra.security.auth.node_authorizer import CONNECT_AGENT, JOIN_AGENT, JOIN_MASTER

# The kinds that name servers which extend the API.
_EXTENSIONS: Final = (
    MUTATING_WEBHOOK_CONFIGURATION,
    VALIDATING_WEBHOOK_CONFIGURATION,
    CUSTOM_RESOURCE_DEFINITION,
    API_SERVICE,
)


def _usage(resource: str) -> AccessRule:
    return lambda request: (
        Attributes(
            "get" if request.name else "list",
            "metrics.k8s.io",
            resource,
            getattr(request, "namespace", ""),
            request.name,
        ),
    )


def _for_admins(verb: str, resource: str, *fields: str) -> AccessRule:
    """Each of these leads to all other rights. fields: of the request, with a name for the audit log."""
    return lambda request: (
        Attributes(verb, ORCHESTRA_GROUP, resource, name="".join(getattr(request, each) for each in fields)),
        EVERYTHING,
    )


def _for_name(asked: Attributes, field: str) -> AccessRule:
    return lambda request: (asked._replace(name=getattr(request, field)),)


def _review_access(request: Any) -> Sequence[Attributes]:
    asked = Attributes("create", "authorization.k8s.io", "subjectaccessreviews")
    if request.local:
        asked = asked._replace(resource="localsubjectaccessreviews", namespace=request.action.namespace)
    return (asked,)


_SERVICES: Final[Mapping[str, Mapping[str, AccessRule]]] = {
    # Its other methods are in `naming.RIGHTS`.
    "api.v1.Objects": {
        "Kinds": any_user,
        "Evict": lambda request: (
            Attributes("create", "", "pods", request.metadata.namespace, request.metadata.name, "eviction"),
        ),
    },
    "api.v1.Logs": {
        "Read": lambda request: (Attributes("get", "", "pods", request.namespace, request.pod, "log"),)
    },
    # Its first message names the pod.
    "streams.v1.Streams": {"Open": any_user},
    "metrics.v1.Metrics": {
        "Nodes": _usage("nodes"),
        "Pods": _usage("pods"),
        "Stats": _for_name(Attributes("get", "", "nodes", subresource="proxy"), "name"),
    },
    # An answer leaves out what its caller may not read, and the last two check for a master.
    "insight.v1.Insight": dict.fromkeys(
        ("Overview", "Why", "WhyUrl", "History", "CopyHistory", "AddMarks"), any_user
    ),
    "images.v1.Images": {
        method: _for_name(Attributes(verb, "", "nodes", subresource="images"), "node")
        for method, verb in (("List", "get"), ("Pull", "create"), ("Remove", "delete"), ("Prune", "delete"))
    },
    "api.v1.Cluster": {
        "Version": requires_right(Attributes("get", path="/version")),
        "Status": requires_orchestra_right("get", "members"),
        "Members": requires_orchestra_right("list", "members"),
        "AddMember": _for_admins("create", "members", "name"),
        "RemoveMember": _for_admins("delete", "members", "member"),
        "PromoteMember": _for_admins("update", "members", "member"),
        "MoveLeader": _for_admins("update", "members", "member"),
        "Snapshot": requires_orchestra_right("get", "snapshots"),
        "HomeRoot": any_user,
        "CheckExtensions": lambda request: [Attributes("list", it.group, it.plural) for it in _EXTENSIONS],
    },
    "backups.v1.Backups": {
        # A volume may hold anything, credentials too.
        "Read": lambda request: (
            *requires_orchestra_right("get", "snapshots")(request),
            *[EVERYTHING] * request.volumes,
        ),
        "HasVolume": requires_orchestra_right("get", "snapshots"),
        "PutVolume": _for_admins("update", "snapshots"),
    },
    "agent.v1.Agents": {
        # A session checks the name that it registers. The others need a random id that only that session has.
        **dict.fromkeys(("Session", "PushLog", "PushStream", "PushUsage"), requires_right(CONNECT_AGENT)),
        **dict.fromkeys(("Vouch", "Attend"), _for_name(CONNECT_AGENT, "node")),
        "FindImage": requires_right(CONNECT_AGENT),
    },
    "identity.v1.Identity": {
        "Join": _for_name(JOIN_AGENT, "name"),
        "Renew": requires_right(CONNECT_AGENT),
        # Nodes and users are checked in different ways.
        "CreateToken": any_user,
    },
    "access.v1.Reviews": {
        **dict.fromkeys(("WhoAmI", "CanI", "Rules", "Authorities"), any_user),
        **dict.fromkeys(("CreateSession", "EndSession"), any_user),
        "ReviewAccess": _review_access,
        "ReviewToken": requires_right(Attributes("create", "authentication.k8s.io", "tokenreviews")),
    },
    "access.v1.Access": {
        "CreateJoinToken": _for_admins("create", "jointokens"),
        "CreateUser": _for_admins("create", "users", "name"),
        "ListCredentials": requires_orchestra_right("list", "credentials"),
        "Revoke": _for_admins("delete", "credentials", "token", "user", "node", "master"),
        "Status": requires_orchestra_right("get", "security"),
        **dict.fromkeys(
            ("Secure", "RotateAuthority", "RotateSecretKey", "Encrypt"), _for_admins("update", "security")
        ),
        "ExportKeyring": _for_admins("export", "keyrings"),
        "JoinMaster": _for_name(JOIN_MASTER, "name"),
    },
}


def rules_for(kinds: Registry) -> Mapping[str, AccessRule]:
    """The rule of each method by its path, at a master that serves these kinds."""
    return {
        **{f"/orchestra.api.v1.Objects/{method}": rule_of(kinds, method) for method in RIGHTS},
        **{
            f"/orchestra.{service}/{method}": rule
            for service, rules in _SERVICES.items()
            for method, rule in rules.items()
        },
    }
