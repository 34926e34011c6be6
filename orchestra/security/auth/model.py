"""A caller, and what it asks to do, in the terms of Kubernetes' authorization."""

from typing import Final, NamedTuple

from orchestra.base import errors

# Members of this group may do everything, whatever the roles say.
SUPERUSERS: Final = "system:masters"
AUTHENTICATED: Final = "system:authenticated"
UNAUTHENTICATED: Final = "system:unauthenticated"
ANONYMOUS: Final = "system:anonymous"
NODES: Final = "system:nodes"
SERVICE_ACCOUNTS: Final = "system:serviceaccounts"

NODE_PREFIX: Final = "system:node:"
MASTER_PREFIX: Final = "system:master:"
LOCAL_PREFIX: Final = "system:local:"
SERVICE_ACCOUNT_PREFIX: Final = "system:serviceaccount:"

# The API group, in roles, of what only Orchestra has: members, snapshots, credentials, keys of etcd's API.
ORCHESTRA_GROUP: Final = "orchestra.dev"
READ_VERBS: Final = frozenset(("get", "list", "watch"))
# Where the masters publish what verifies the tokens of ServiceAccounts.
KEY_SET_PATH: Final = "/openid/v1/jwks"
ISSUER_PATHS: Final = ("/.well-known/openid-configuration", KEY_SET_PATH)


class User(NamedTuple):
    """An authenticated caller. No right depends on its uid or its extras."""

    name: str
    groups: tuple[str, ...] = ()
    uid: str = ""
    # Kubernetes' further attributes, such as the name of its pod. A key stands once for each of its values.
    extra: tuple[tuple[str, str], ...] = ()

    @property
    def extras(self) -> dict[str, list[str]]:
        """The values of each further attribute."""
        found: dict[str, list[str]] = {}
        for key, value in self.extra:
            found.setdefault(key, []).append(value)
        return found

    @property
    def is_superuser(self) -> bool:
        """Whether it may do everything."""
        return SUPERUSERS in self.groups

    @property
    def node(self) -> str:
        """The name of the node that it is; "" for other callers."""
        is_node = NODES in self.groups and self.name.startswith(NODE_PREFIX)
        return self.name.removeprefix(NODE_PREFIX) if is_node else ""


# Every caller without credentials while a cluster is open.
UNSECURED: Final = User("system:unsecured", (SUPERUSERS, AUTHENTICATED))
# The masters, when they call a webhook or an aggregated server for themselves.
API_SERVER: Final = User("system:apiserver", (SUPERUSERS, AUTHENTICATED))


def node_user(name: str) -> User:
    """The user of a node's agent."""
    return User(NODE_PREFIX + name, (NODES, AUTHENTICATED))


def service_account_user(namespace: str, name: str) -> User:
    """The user of a ServiceAccount."""
    groups = (SERVICE_ACCOUNTS, f"{SERVICE_ACCOUNTS}:{namespace}", AUTHENTICATED)
    return User(f"{SERVICE_ACCOUNT_PREFIX}{namespace}:{name}", groups)


class Attributes(NamedTuple):
    """One thing that a caller asks to do.

    namespace: "" for all namespaces, and for cluster-scoped resources. name: "" for a collection; set for a
    list or a watch that selects one metadata.name. node: the spec.nodeName that a list or a watch selects.
    path: in place of a resource, such as /version. key: of etcd's API, for the audit log.
    """

    verb: str
    group: str = ""
    resource: str = ""
    namespace: str = ""
    name: str = ""
    subresource: str = ""
    node: str = ""
    path: str = ""
    key: str = ""


# Only a caller with all rights of cluster-admin is allowed this.
EVERYTHING: Final = Attributes("*", "*", "*")


def denial(user: User, asked: Attributes) -> str:
    """Kubernetes' sentence for a request that the user's roles do not allow."""
    if asked.path:
        return f'forbidden: User "{user.name}" cannot {asked.verb} path "{asked.path}"'
    if not {AUTHENTICATED, UNAUTHENTICATED}.intersection(user.groups):
        role = "master" if asked.resource == "members" else "agent"
        return (
            f"this join token is not for that: `orchestra token create --role {role}` makes one for {role}s"
        )
    if asked[:3] == EVERYTHING[:3]:
        return f'forbidden: this needs the role cluster-admin, which User "{user.name}" does not have'
    subject = f"{asked.resource}.{asked.group}" if asked.group else asked.resource
    if asked.name:
        subject += f' "{asked.name}"'
    resource = f"{asked.resource}/{asked.subresource}" if asked.subresource else asked.resource
    scope = f'in the namespace "{asked.namespace}"' if asked.namespace else "at the cluster scope"
    why = f'User "{user.name}" cannot {asked.verb} resource "{resource}" in API group "{asked.group}" {scope}'
    return errors.refusal(subject, why)
