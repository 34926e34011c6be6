"""The types in which an Ingress or a Gateway API object hands its routes to the route table."""

from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field
from enum import Enum, auto
from typing import Final, NamedTuple

from orchestra.features.ingress.control.route_table.ranking import RankedRule
from orchestra.objects.exposure.verdicts import Exposure
from orchestra.pb import routes_v1_pb2 as routes

# The protocol to a backend, by its Service port's appProtocol in lower case. H2C is HTTP/2 without TLS.
BACKEND_PROTOCOLS: Final = {
    **dict.fromkeys(("kubernetes.io/h2c", "h2c", "http2", "grpc"), routes.Backend.H2C),
    **dict.fromkeys(("kubernetes.io/wss", "wss", "https", "grpcs"), routes.Backend.HTTPS),
}


def node_front_name(port: int) -> str:
    """Returns the name of the front for a port on the nodes' own addresses, as opposed to a Gateway's."""
    return f"nodes/{port}"


def namespace_of(source: str) -> str:
    return source.partition("/")[2].partition("/")[0]


def parent_wildcard(host: str) -> str:
    """Replaces a host name's first label with "*". Both "a.b.c" and "*.b.c" give "*.b.c"."""
    return f"*.{host.partition('.')[2]}"


class HostKey(NamedTuple):
    """Identifies a host. The fields are those of the message Host."""

    front: str
    # An exact name, "*.SUFFIX", or "" for all names.
    name: str
    # Whether the wildcard matches exactly one label, as in an Ingress, and not any number of them.
    one_label: bool = False


class Protection(NamedTuple):
    """Marks the rules of a source that restricts access. See `tenancy.py`."""

    # The other namespaces whose rules may take requests from these rules. "*" stands for all.
    trusted_namespaces: frozenset[str] = frozenset()
    # The paths of this host at which the source expects its sign-in service, such as /oauth2/auth.
    sign_in_paths: frozenset[str] = frozenset()


class HostPart(NamedTuple):
    """One source's contribution to one host."""

    rules: Sequence[RankedRule] = ()
    # The name of the host's certificate, or "". If several sources name one, the oldest source wins.
    certificate: str = ""
    # If true, a request that matches no rule of this host does not fall back to less specific hosts, such as
    # *.b.c for a.b.c, or the host for all names.
    ends_search: bool = False
    protection: Protection | None = None
    # The fields of the message Host. `host_tls.py` merges them.
    tls: routes.HostTls | None = None
    stream: routes.Stream | None = None
    # They apply to the rules of all Ingresses in the source's namespace.
    scripts: Sequence[routes.HostScript] = ()
    exposure: Exposure = Exposure()


@dataclass(frozen=True, slots=True)
class SourceRoutes:
    """Everything that one source contributes to the table."""

    # KIND/NAMESPACE/NAME, as in Rule.source.
    source: str
    # The object's creationTimestamp, in Unix seconds. The older source wins a conflict, and in a tie the
    # one whose NAMESPACE/NAME sorts first.
    created: int
    hosts: Mapping[HostKey, HostPart] = field(default_factory=dict)
    # If several sources define a front with the same name, the oldest definition is used. A host may use a
    # front that another source defines.
    fronts: Sequence[routes.Front] = ()
    # The certificates to which its hosts and fronts refer.
    certificates: Sequence[routes.Certificate] = ()
    # The host name and the path of each sign-in service that it uses at a host for which it has no rules.
    sign_in_urls: frozenset[tuple[str, str]] = frozenset()


class Overlap(Enum):
    """How a rule overlaps a protected rule of another namespace."""

    # It came after the protected rule `winner`, and so gets none of that rule's requests.
    YIELDS_TO_PROTECTION = auto()
    # The same, where `winner` serves the sign-in service of a protected rule.
    YIELDS_TO_SIGN_IN = auto()
    # The conflict is reported to the protected rule's source. The rule of `winner` was there first, and keeps
    # its requests.
    PRECEDES_PROTECTION = auto()
    # It would serve a path that `winner` has reserved for its sign-in service. See `sign_in_paths.py`.
    RESERVED_SIGN_IN_PATH = auto()
    # The same conflict, as reported to the protected rule's source while no other rule serves that path. Here
    # `winner` is the source of the rule that is not trusted.
    UNTRUSTED_SIGN_IN_SERVICE = auto()


class RouteConflict(NamedTuple):
    """A rule or a certificate of a source that is not served, because older sources take precedence."""

    host: HostKey
    # The source whose rule or certificate is served instead. It is "" if the host would exceed its limits, in
    # which case none of this source's rules for the host are served.
    winner: str
    # The `RankedRule.match` of the rule that is not served. It is None if the conflict is not about one rule.
    match: bytes | None = None
    # Set if the conflict is about protection, and not about two equal rules.
    overlap: Overlap | None = None
    # For a conflict about the host's TLS settings or its stream: what has no effect, as in `TlsConflict`.
    subject: str = ""
