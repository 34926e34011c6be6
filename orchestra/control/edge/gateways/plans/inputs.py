"""What the plan of one object may know of the others, and the terms that all plans share."""

from collections.abc import Callable, Collection, Hashable, Iterable, Iterator, Mapping
from typing import TYPE_CHECKING, Any, Final, Generic, NamedTuple, TypeVar

from orchestra.base.records import dataclass
from orchestra.objects.codec.content import content_of
from orchestra.objects.network.gateways import GROUP
from orchestra.pb import core, meta

if TYPE_CHECKING:
    from orchestra.control.edge.tls_secrets import CheckedCertificate

A = TypeVar("A", bound=Hashable)
B = TypeVar("B", bound=Hashable)
Json = dict[str, Any]
# Something that a plan has read or has stated. The Ref of an object is one.
Fact = tuple[Hashable, ...]

GATEWAY_CLASS = "GatewayClass"
GATEWAY = "Gateway"
HTTP_ROUTE = "HTTPRoute"
GRPC_ROUTE = "GRPCRoute"
GRANT = "ReferenceGrant"
TLS_POLICY = "BackendTLSPolicy"
ROUTE_KINDS: Final = (HTTP_ROUTE, GRPC_ROUTE)
POOL: Final[Fact] = ("pool",)


class Ref(NamedTuple):
    """Names an object. As a text it is the object's source in the table."""

    kind: str
    namespace: str
    name: str

    def __str__(self) -> str:
        return "/".join(self)


class Given(NamedTuple):
    """One state of an object of the Gateway API."""

    ref: Ref
    metadata: meta.ObjectMeta
    spec: Json

    @classmethod
    def of(cls, ref: Ref, obj: Any) -> "Given":
        """Parses a custom object."""
        return cls(ref, obj.metadata, content_of(obj).get("spec") or {})

    @property
    def created(self) -> int:
        """The object's creationTimestamp, in seconds."""
        return int(self.metadata.creationTimestamp.seconds)


class Verdict(NamedTuple):
    """A condition without its type and its time."""

    holds: bool
    reason: str
    message: str


RESOLVED: Final = Verdict(True, "ResolvedRefs", "All references are resolved")


class Unresolved(Exception):
    """A reference leads to nothing usable."""

    def __init__(self, reason: str, message: str) -> None:
        super().__init__(message)
        self.verdict = Verdict(False, reason, message)


class Relation(Generic[A, B]):
    """Gives each owner a set of keys, and finds the owners of a key."""

    def __init__(self) -> None:
        self._keys: dict[A, dict[B, None]] = {}
        self._owners: dict[B, dict[A, None]] = {}

    def owners(self, key: B) -> Collection[A]:
        """The owners that have a key."""
        return self._owners.get(key, ())

    def replace(self, owner: A, keys: Iterable[B]) -> list[B]:
        """Replaces an owner's keys, and returns the keys that it has gained or lost."""
        before = self._keys.pop(owner, {})
        after = dict.fromkeys(keys)
        if after:
            self._keys[owner] = after
        gained = [key for key in after if key not in before]
        lost = [key for key in before if key not in after]
        for key in gained:
            self._owners.setdefault(key, {})[owner] = None
        for key in lost:
            del self._owners[key][owner]
            if not self._owners[key]:
                del self._owners[key]
        return gained + lost


@dataclass(frozen=True, slots=True)
class Cluster:
    """Looks up the built-in objects that plans need."""

    service: Callable[[str, str], core.Service | None]
    namespace_labels: Callable[[str], Mapping[str, str]]
    # Returns the certificate of a Secret, why it has none, or None if there is no such Secret.
    certificate: Callable[[str, str], "CheckedCertificate | str | None"]
    has_pool: Callable[[], bool]
    # Whether a Service leads to the proxy itself.
    is_front: Callable[[core.Service], bool]


class Facts:
    """One plan's view of the cluster. `read` collects all on which the plan depends."""

    def __init__(self, cluster: Cluster, stated: Relation[Ref, Fact]) -> None:
        self._cluster = cluster
        self._stated = stated
        self.read: dict[Fact, None] = {}

    def backend(self, namespace: str, name: str) -> core.Service:
        """A Service that a route may lead to. Raises: Unresolved."""
        self.read["Service", namespace, name] = None
        if (service := self._cluster.service(namespace, name)) is None:
            message = f'The Service "{name}" does not exist in the namespace "{namespace}"'
            raise Unresolved("BackendNotFound", message)
        if service.spec.type == "ExternalName":
            # The specification advises against them, because they lead into any namespace: CVE-2021-25740.
            raise Unresolved(
                "InvalidKind", f'The Service "{name}" is an ExternalName, which is not supported'
            )
        if self._cluster.is_front(service):
            # A request that goes round in a circle would use up the proxy's connections.
            raise Unresolved("InvalidKind", f'The Service "{name}" leads back to the proxy')
        return service

    def namespace_labels(self, name: str) -> Mapping[str, str]:
        """The labels of a namespace."""
        self.read["Namespace", "", name] = None
        return self._cluster.namespace_labels(name)

    def certificate(self, namespace: str, name: str) -> "CheckedCertificate | str | None":
        """Returns what `Cluster.certificate` does, and notes that the plan has read this Secret."""
        self.read["Secret", namespace, name] = None
        return self._cluster.certificate(namespace, name)

    def has_pool(self) -> bool:
        """Whether the cluster has addresses for load balancers."""
        self.read[POOL] = None
        return self._cluster.has_pool()

    def stating(self, fact: Fact) -> Collection[Ref]:
        """The objects whose plans state a fact."""
        self.read[fact] = None
        return self._stated.owners(fact)

    def check_grant(self, source: Ref, target: Ref) -> None:
        """Raises Unresolved unless an object may refer to one of the core group."""
        grant = (GRANT, source.kind, source.namespace, target.kind, target.namespace)
        if source.namespace != target.namespace and not (
            self.stating((*grant, "")) or self.stating((*grant, target.name))
        ):
            raise Unresolved(
                "RefNotPermitted",
                f'No ReferenceGrant in the namespace "{target.namespace}" lets {source.kind}s of '
                f'"{source.namespace}" refer to the {target.kind} "{target.name}"',
            )

    def has_tls_policy(self, namespace: str, service: str, port_name: str) -> bool:
        """Whether a BackendTLSPolicy applies to a port of a Service."""
        return any(self.stating((TLS_POLICY, namespace, service, section)) for section in ("", port_name))


def stated_by_grant(grant: Given) -> Iterator[Fact]:
    """The facts of a ReferenceGrant, for `Facts.check_grant`."""
    for source in grant.spec["from"]:
        for target in grant.spec["to"] if source["group"] == GROUP else ():
            if not target["group"]:
                where = (target["kind"], grant.ref.namespace, target.get("name", ""))
                yield GRANT, source["kind"], source["namespace"], *where


def stated_by_tls_policy(policy: Given) -> Iterator[Fact]:
    """The facts of a BackendTLSPolicy, for `Facts.has_tls_policy`."""
    for target in policy.spec["targetRefs"]:
        if (target["group"], target["kind"]) == ("", "Service"):
            yield TLS_POLICY, policy.ref.namespace, target["name"], target.get("sectionName", "")
