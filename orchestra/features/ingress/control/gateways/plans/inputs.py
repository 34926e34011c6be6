"""The shared types of the Gateway API planner, and the dependency tracking between its plans.

The code that computes a plan reads other objects only through `PlanInputs`, which records each lookup as a
*fact*. A fact is a tuple. It names either an object, such as ("Service", NAMESPACE, NAME), or something that
an object declares ("provides"), such as one permission in a ReferenceGrant. When a fact changes, the plans
that depend on it are computed again.
"""

from collections.abc import Callable, Collection, Hashable, Iterable, Iterator, Mapping
from dataclasses import dataclass
from typing import TYPE_CHECKING, Any, Final, Generic, NamedTuple, TypeVar

from orchestra.objects.codec.content import content_of
from orchestra.objects.exposure.verdicts import EXPOSURE
from orchestra.objects.network.gateways import GROUP
from orchestra.objects.network.session_keys import SESSION_KEYS_KEY, SessionKeys
from orchestra.pb import core, custom, meta

if TYPE_CHECKING:
    from orchestra.features.ingress.control.tls_secrets import CheckedCertificate

A = TypeVar("A", bound=Hashable)
B = TypeVar("B", bound=Hashable)
Json = dict[str, Any]
# Since a ResourceRef is a tuple, it is also the fact that names its object.
Fact = tuple[Hashable, ...]

GATEWAY_CLASS = "GatewayClass"
GATEWAY = "Gateway"
LISTENER_SET = "ListenerSet"
HTTP_ROUTE = "HTTPRoute"
GRPC_ROUTE = "GRPCRoute"
REFERENCE_GRANT = "ReferenceGrant"
TLS_POLICY = "BackendTLSPolicy"
TLS_ROUTE = "TLSRoute"
TCP_ROUTE = "TCPRoute"
UDP_ROUTE = "UDPRoute"
# The kinds of routes that forward whole connections or flows, and not HTTP requests.
STREAM_ROUTE_KINDS: Final = (TLS_ROUTE, TCP_ROUTE, UDP_ROUTE)
ROUTE_KINDS: Final = (HTTP_ROUTE, GRPC_ROUTE, *STREAM_ROUTE_KINDS)
# The fact on which a plan depends if it has called `PlanInputs.has_pool`.
POOL_FACT: Final[Fact] = ("pool",)


class ResourceRef(NamedTuple):
    """Identifies an object. The route table lists a route's rules under the string KIND/NAMESPACE/NAME."""

    kind: str
    namespace: str
    name: str

    def __str__(self) -> str:
        return "/".join(self)

    @classmethod
    def named_by(cls, reference: Json, namespace: str, default_kind: str) -> "ResourceRef":
        """Returns what a reference in `namespace` names. Outside the core group, the kind is KIND.GROUP."""
        kind = ".".join(filter(None, (reference.get("kind", default_kind), reference.get("group"))))
        return cls(kind, reference.get("namespace") or namespace, reference["name"])


class ParsedResource(NamedTuple):
    """An object of the Gateway API at one resourceVersion, with its spec parsed from JSON."""

    ref: ResourceRef
    metadata: meta.ObjectMeta
    spec: Json

    @classmethod
    def parse(cls, ref: ResourceRef, obj: "custom.CustomObject") -> "ParsedResource":
        return cls(ref, obj.metadata, content_of(obj).get("spec") or {})

    @property
    def created(self) -> int:
        """The object's creationTimestamp, in seconds."""
        return int(self.metadata.creationTimestamp.seconds)

    @property
    def exposure_choice(self) -> str:
        """A Gateway's choice between private and public, which applies to its Services and its routes."""
        return self.metadata.annotations.get(EXPOSURE, "")


class ConditionValue(NamedTuple):
    is_true: bool
    reason: str
    message: str


RESOLVED: Final = ConditionValue(True, "ResolvedRefs", "All references are resolved")


class UnresolvedReference(Exception):
    """A reference to another object cannot be used. `condition` is the resulting ResolvedRefs."""

    def __init__(self, reason: str, message: str) -> None:
        super().__init__(message)
        self.condition = ConditionValue(False, reason, message)


class Relation(Generic[A, B]):
    """A two-way index between "owners", such as objects, and their keys, such as the facts they provide."""

    def __init__(self) -> None:
        # The inner dictionaries serve as ordered sets.
        self._keys: dict[A, dict[B, None]] = {}
        self._owners: dict[B, dict[A, None]] = {}

    def owners(self, key: B) -> Collection[A]:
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
class ClusterLookups:
    """The functions that look up built-in objects for plans."""

    service: Callable[[str, str], core.Service | None]
    namespace_labels: Callable[[str], Mapping[str, str]]
    # Returns the TLS certificate in a Secret, by the Secret's namespace and name. The result is an error
    # message if the certificate is unusable, and None if the Secret does not exist.
    certificate: Callable[[str, str], "CheckedCertificate | str | None"]
    # Whether the cluster has a pool of IP addresses that Orchestra itself assigns to LoadBalancer Services.
    # Without one, Gateways are served on the nodes' own addresses.
    has_pool: Callable[[], bool]
    # Whether this is one of the Services that Orchestra creates to expose the nodes' HTTP proxy.
    is_front_service: Callable[[core.Service], bool]
    # Returns the key ca.crt of a ConfigMap or a Secret. The result is empty if the object has no such key,
    # and None if the object does not exist.
    ca_file: Callable[[ResourceRef], bytes | None]
    # Returns the keys for the routes that require sign-in, or None while browsers cannot sign in.
    session_keys: Callable[[], SessionKeys | None]


class PlanInputs:
    """One plan's view of the cluster. `dependencies` collects the facts that the plan has looked up.

    provided: maps each object to the facts that it provides.
    """

    def __init__(self, cluster: ClusterLookups, provided: Relation[ResourceRef, Fact]) -> None:
        self._cluster = cluster
        self._provided = provided
        self.dependencies: dict[Fact, None] = {}

    def service(self, namespace: str, name: str) -> core.Service | None:
        self.dependencies["Service", namespace, name] = None
        return self._cluster.service(namespace, name)

    def backend(self, namespace: str, name: str) -> core.Service:
        """Returns a Service that a route may use as its backend. Raises: UnresolvedReference."""
        if (service := self.service(namespace, name)) is None:
            message = f'The Service "{name}" does not exist in the namespace "{namespace}"'
            raise UnresolvedReference("BackendNotFound", message)
        if service.spec.type == "ExternalName":
            # Its DNS name could point to a Service of another namespace, without a ReferenceGrant. The
            # Gateway API therefore advises against such backends (CVE-2021-25740).
            raise UnresolvedReference(
                "InvalidKind", f'The Service "{name}" is an ExternalName, which is not supported'
            )
        if self._cluster.is_front_service(service):
            # A request that loops would use up the proxy's connections.
            raise UnresolvedReference("InvalidKind", f'The Service "{name}" leads back to the proxy')
        return service

    def namespace_labels(self, name: str) -> Mapping[str, str]:
        self.dependencies["Namespace", "", name] = None
        return self._cluster.namespace_labels(name)

    def certificate(self, namespace: str, name: str) -> "CheckedCertificate | str | None":
        """Returns a Secret's certificate, an error message if it is unusable, or None without the Secret."""
        self.dependencies["Secret", namespace, name] = None
        return self._cluster.certificate(namespace, name)

    def ca_file(self, ref: ResourceRef) -> bytes | None:
        self.dependencies[ref] = None
        return self._cluster.ca_file(ref)

    def session_keys(self) -> SessionKeys | None:
        self.dependencies["Secret", *SESSION_KEYS_KEY] = None
        return self._cluster.session_keys()

    def has_pool(self) -> bool:
        self.dependencies[POOL_FACT] = None
        return self._cluster.has_pool()

    def providers_of(self, fact: Fact) -> Collection[ResourceRef]:
        """Returns the objects that provide a fact, such as the ReferenceGrants that give a permission."""
        self.dependencies[fact] = None
        return self._provided.owners(fact)

    def check_grant(self, source: ResourceRef, target: ResourceRef) -> None:
        """Raises UnresolvedReference unless `source` may refer to `target`, which is in the core group."""
        grant = (REFERENCE_GRANT, source.kind, source.namespace, target.kind, target.namespace)
        # An entry of a ReferenceGrant's `to` that has no name is for all objects of the kind.
        if source.namespace != target.namespace and not (
            self.providers_of((*grant, "")) or self.providers_of((*grant, target.name))
        ):
            raise UnresolvedReference(
                "RefNotPermitted",
                f'No ReferenceGrant in the namespace "{target.namespace}" lets {source.kind}s of '
                f'"{source.namespace}" refer to the {target.kind} "{target.name}"',
            )


def facts_of_grant(grant: ParsedResource) -> Iterator[Fact]:
    """Yields the facts that a ReferenceGrant provides, for `PlanInputs.check_grant`."""
    for source in grant.spec["from"]:
        if source["group"] != GROUP:
            continue
        for target in grant.spec["to"]:
            if not target["group"]:
                permitted = (target["kind"], grant.ref.namespace, target.get("name", ""))
                yield REFERENCE_GRANT, source["kind"], source["namespace"], *permitted
