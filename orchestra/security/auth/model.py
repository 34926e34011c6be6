"""The input of authorization: the `User` that calls, and the `Attributes` of its request.

Both follow Kubernetes' `user.Info` and `authorizer.Attributes`.
"""

from typing import Final, NamedTuple

from orchestra.base import errors

# Members of this group may do everything, whatever the roles say.
SUPERUSERS: Final = "system:masters"
AUTHENTICATED: Final = "system:authenticated"
UNAUTHENTICATED: Final = "system:unauthenticated"
ANONYMOUS: Final = "system:anonymous"
NODES: Final = "system:nodes"
SERVICE_ACCOUNTS: Final = "system:serviceaccounts"

# User names begin with these prefixes. A local user calls a master from the same machine without credentials,
# as root or as the Unix user that runs the master.
NODE_PREFIX: Final = "system:node:"
MASTER_PREFIX: Final = "system:master:"
LOCAL_PREFIX: Final = "system:local:"
SERVICE_ACCOUNT_PREFIX: Final = "system:serviceaccount:"

# The API group that RBAC rules use for Orchestra's own resources, such as `members` (of the masters' Raft
# group) and `keys` (the entries of etcd's API).
ORCHESTRA_API_GROUP: Final = "orchestra.dev"
READ_VERBS: Final = frozenset(("get", "list", "watch"))
# The paths at which masters publish the public keys that verify ServiceAccount tokens.
KEY_SET_PATH: Final = "/openid/v1/jwks"
ISSUER_PATHS: Final = ("/.well-known/openid-configuration", KEY_SET_PATH)


class User(NamedTuple):
    """An authenticated caller. Authorization ignores `uid` and `extra`."""

    name: str
    groups: tuple[str, ...] = ()
    uid: str = ""
    # Kubernetes' extra attributes, such as the name of the caller's pod, as (key, value). Keys may repeat.
    extra: tuple[tuple[str, str], ...] = ()

    @property
    def extras(self) -> dict[str, list[str]]:
        """The values in `extra`, grouped by key."""
        values_by_key: dict[str, list[str]] = {}
        for key, value in self.extra:
            values_by_key.setdefault(key, []).append(value)
        return values_by_key

    @property
    def is_superuser(self) -> bool:
        """Whether the user may do everything."""
        return SUPERUSERS in self.groups

    @property
    def node(self) -> str:
        """The node's name if the user is a node's agent, and otherwise ""."""
        is_node = NODES in self.groups and self.name.startswith(NODE_PREFIX)
        return self.name.removeprefix(NODE_PREFIX) if is_node else ""


# The user of every caller without credentials, if the cluster runs with access control turned off.
UNSECURED: Final = User("system:unsecured", (SUPERUSERS, AUTHENTICATED))
# The user of a master's own calls, such as those to a webhook or an aggregated server.
API_SERVER: Final = User("system:apiserver", (SUPERUSERS, AUTHENTICATED))


def node_user(name: str) -> User:
    return User(NODE_PREFIX + name, (NODES, AUTHENTICATED))


def service_account_user(namespace: str, name: str) -> User:
    groups = (SERVICE_ACCOUNTS, f"{SERVICE_ACCOUNTS}:{namespace}", AUTHENTICATED)
    return User(f"{SERVICE_ACCOUNT_PREFIX}{namespace}:{name}", groups)


class Attributes(NamedTuple):
    """The action that a request asks for, and for which the caller needs permission.

    The order of the fields matters: `attributes[:3]` is used to compare only the verb, group and resource.
    """

    verb: str
    group: str = ""
    resource: str = ""
    # "" for all namespaces, and for cluster-scoped resources.
    namespace: str = ""
    # "" for a collection. It is also set for a list or a watch that selects one metadata.name.
    name: str = ""
    subresource: str = ""
    # The spec.nodeName that the field selector of a list or a watch requires. The node authorizer uses it to
    # limit a node to the objects that are assigned to it, such as its pods.
    node: str = ""
    # A non-resource URL, such as /version. If it is set, the fields about resources are ignored.
    path: str = ""
    # The key in a request to etcd's API. Only the audit log uses it.
    key: str = ""


# Every verb on every resource in every API group. Requiring this means requiring the role cluster-admin.
EVERYTHING: Final = Attributes("*", "*", "*")


def denial_message(user: User, attributes: Attributes) -> str:
    """Returns Kubernetes' error message for a request that the user's roles do not allow."""
    if attributes.path:
        return f'forbidden: User "{user.name}" cannot {attributes.verb} path "{attributes.path}"'
    if not {AUTHENTICATED, UNAUTHENTICATED}.intersection(user.groups):
        # The caller has a join token, since every other user is in one of these two groups.
        role = "master" if attributes.resource == "members" else "agent"
        return (
            f"this join token is not for that: `orchestra token create --role {role}` makes one for {role}s"
        )
    if attributes[:3] == EVERYTHING[:3]:
        return f'forbidden: this needs the role cluster-admin, which User "{user.name}" does not have'
    subject = f"{attributes.resource}.{attributes.group}" if attributes.group else attributes.resource
    if attributes.name:
        subject += f' "{attributes.name}"'
    resource = (
        f"{attributes.resource}/{attributes.subresource}" if attributes.subresource else attributes.resource
    )
    scope = f'in the namespace "{attributes.namespace}"' if attributes.namespace else "at the cluster scope"
    why = (
        f'User "{user.name}" cannot {attributes.verb} resource "{resource}" '
        f'in API group "{attributes.group}" {scope}'
    )
    return errors.refusal(subject, why)
