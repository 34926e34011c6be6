"""What each method of the API port asks for. A method that is missing here keeps the master from starting."""

from collections.abc import Mapping, Sequence
from typing import Any, Final

from orchestra.api.grpc.objects import requested_kind, requested_object
from orchestra.api.requests.rights import about, about_selected
from orchestra.objects.generic.lifecycle import NAMESPACE_DEFAULT
from orchestra.objects.kinds import kind_of
from orchestra.security.access.calls import Describe, always, any_user, needs
from orchestra.security.auth.machines import CONNECT_AGENT, JOIN_AGENT, JOIN_MASTER
from orchestra.security.auth.model import EVERYTHING, ORCHESTRA_GROUP, Attributes
from orchestra.store.objects.writing import namespaced_name


def _named(verb: str, subresource: str | None = None) -> Describe:
    """Returns the rule for a method that acts on one named object.

    If `subresource` is None, the rule takes the subresource from the request.
    """

    def describe(request: Any) -> Sequence[Attributes]:
        kind, part = requested_kind(request.kind), request.subresource if subresource is None else subresource
        asked = about(verb, kind, request.namespace, request.name, part)
        if (verb, part) == ("patch", "scale"):
            # The response is the whole object.
            return asked, asked._replace(verb="get", subresource="")
        return (asked,)

    return describe


def _written(verb: str, subresource: str | None = None) -> Describe:
    def describe(request: Any) -> Sequence[Attributes]:
        obj = requested_object(request.object)
        kind, part = kind_of(obj), request.subresource if subresource is None else subresource
        return (about(verb, kind, *namespaced_name(kind, obj), part),)

    return describe


def _selected(verb: str) -> Describe:
    return lambda request: (
        about_selected(verb, requested_kind(request.kind), request.namespace, request.field_selector),
    )


def _update_scale(request: Any) -> Sequence[Attributes]:
    metadata = request.scale.metadata
    return (
        about(
            "update",
            requested_kind(request.kind),
            metadata.namespace or NAMESPACE_DEFAULT,
            metadata.name,
            "scale",
        ),
    )


def _usage(resource: str) -> Describe:
    return lambda request: (
        Attributes(
            "get" if request.name else "list",
            "metrics.k8s.io",
            resource,
            getattr(request, "namespace", ""),
            request.name,
        ),
    )


def _for_admins(verb: str, resource: str, *fields: str) -> Describe:
    """Each of these leads to all other rights. fields: of the request, with a name for the audit log."""
    return lambda request: (
        Attributes(verb, ORCHESTRA_GROUP, resource, name="".join(getattr(request, each) for each in fields)),
        EVERYTHING,
    )


def _for_name(asked: Attributes, field: str) -> Describe:
    return lambda request: (asked._replace(name=getattr(request, field)),)


def _review_access(request: Any) -> Sequence[Attributes]:
    asked = Attributes("create", "authorization.k8s.io", "subjectaccessreviews")
    if request.local:
        asked = asked._replace(resource="localsubjectaccessreviews", namespace=request.action.namespace)
    return (asked,)


_SERVICES: Final[Mapping[str, Mapping[str, Describe]]] = {
    "api.v1.Objects": {
        "Get": _named("get"),
        "List": _selected("list"),
        "Watch": _selected("watch"),
        "Create": _written("create", ""),
        "Update": _written("update"),
        "UpdateStatus": _written("update", "status"),
        "Patch": _named("patch"),
        "Apply": _written("patch", ""),
        "Delete": _named("delete", ""),
        "Evict": lambda request: (
            Attributes("create", "", "pods", request.metadata.namespace, request.metadata.name, "eviction"),
        ),
        "DeleteCollection": _selected("deletecollection"),
        "GetScale": _named("get", "scale"),
        "UpdateScale": _update_scale,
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
    "images.v1.Images": {
        method: _for_name(Attributes(verb, "", "nodes", subresource="images"), "node")
        for method, verb in (("List", "get"), ("Pull", "create"), ("Remove", "delete"), ("Prune", "delete"))
    },
    "api.v1.Cluster": {
        "Version": always(Attributes("get", path="/version")),
        "Status": needs("get", "members"),
        "Members": needs("list", "members"),
        "AddMember": _for_admins("create", "members", "name"),
        "RemoveMember": _for_admins("delete", "members", "member"),
        "PromoteMember": _for_admins("update", "members", "member"),
        "MoveLeader": _for_admins("update", "members", "member"),
        "Snapshot": needs("get", "snapshots"),
    },
    "backups.v1.Backups": {
        # A volume may hold anything, credentials too.
        "Read": lambda request: (*needs("get", "snapshots")(request), *[EVERYTHING] * request.volumes),
        "HasVolume": needs("get", "snapshots"),
        "PutVolume": _for_admins("update", "snapshots"),
    },
    "agent.v1.Agents": {
        # A session checks the name that it registers. The others need a random id that only that session has.
        **dict.fromkeys(("Session", "PushLog", "PushStream", "PushUsage"), always(CONNECT_AGENT)),
        **dict.fromkeys(("Vouch", "Attend"), _for_name(CONNECT_AGENT, "node")),
        "FindImage": always(CONNECT_AGENT),
    },
    "identity.v1.Identity": {
        "Join": _for_name(JOIN_AGENT, "name"),
        "Renew": always(CONNECT_AGENT),
        # Nodes and users are checked in different ways.
        "CreateToken": any_user,
    },
    "access.v1.Reviews": {
        **dict.fromkeys(("WhoAmI", "CanI", "Rules", "Authorities"), any_user),
        "ReviewAccess": _review_access,
        "ReviewToken": always(Attributes("create", "authentication.k8s.io", "tokenreviews")),
    },
    "access.v1.Access": {
        "CreateJoinToken": _for_admins("create", "jointokens"),
        "CreateUser": _for_admins("create", "users", "name"),
        "ListCredentials": needs("list", "credentials"),
        "Revoke": _for_admins("delete", "credentials", "token", "user", "node", "master"),
        "Status": needs("get", "security"),
        **dict.fromkeys(
            ("Secure", "RotateAuthority", "RotateSecretKey", "Encrypt"), _for_admins("update", "security")
        ),
        "ExportKeyring": _for_admins("export", "keyrings"),
        "JoinMaster": _for_name(JOIN_MASTER, "name"),
    },
}
RULES: Final[Mapping[str, Describe]] = {
    f"/orchestra.{service}/{method}": rule
    for service, rules in _SERVICES.items()
    for method, rule in rules.items()
}
