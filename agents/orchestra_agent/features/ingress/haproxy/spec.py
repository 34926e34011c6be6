"""`BackendSpec`: a backend section of the proxy's configuration, and what that section needs."""

import ipaddress
from collections.abc import Iterable, Iterator, Mapping
from typing import Final, Literal, NamedTuple

from orchestra.pb import routes_v1_pb2 as routes
from orchestra_agent.features.ingress.haproxy.desired import ServicePort
from orchestra_agent.features.ingress.haproxy.escaping import digest, escape_word

# The largest timeout that HAProxy accepts. It stands for no timeout.
LONGEST_TIMEOUT_MS: Final = 2**31 - 1
# HAProxy's limit on the words of a line, and how many conditions of up to eight words fit beside a directive.
_LINE_WORDS_MAX: Final = 64
_CONDITIONS_PER_LINE: Final = 6
# The first directives of a backend that forwards whole TCP connections. A client that has closed only its
# sending side still expects a response.
STREAM_DIRECTIVES: Final = ("mode tcp", "no option abortonclose", "no option h1-case-adjust-bogus-server")
# The same for a frontend. HAProxy would warn of the options for HTTP, which are among the defaults.
TCP_FRONTEND_DIRECTIVES: Final = (
    "mode tcp",
    "no option idle-close-on-response",
    "no option h1-case-adjust-bogus-client",
)


class Resource(NamedTuple):
    """A part of the configuration outside a backend's section, which only some backends need.

    Equal resources are written once. A new one needs a reload.
    """

    # "global" for lines of the `global` section, "section" for whole sections, and "file" for a file beside
    # the configuration.
    kind: Literal["global", "section", "file"]
    # The file's name. For the other kinds, it only decides the order in which they are written.
    name: str
    # Lines as `section` returns them, sections with their headings, or the file's content.
    text: str
    # For a resource that is slow to load: the namespace that it is for, and the estimated time.
    namespace: str = ""
    load_ms: int = 0


class EndpointTable(NamedTuple):
    """Which map entries about its endpoints a backend looks up. See `endpoint_tables.py`."""

    # Whether it looks up hash values, and the number of endpoints that each value leads to.
    is_hashed: bool
    subset_size: int = 1
    # The salt of the endpoints' session tokens, or None if it has no sticky sessions.
    salt: str | None = None


class BackendSpec(NamedTuple):
    """A backend of HAProxy, without its servers."""

    # The HAProxy directives in its configuration section, one per line. These are not routing rules.
    rules: str = ""
    # The Service's namespace, name and port to which it forwards, or None if it answers by itself.
    service: ServicePort | None = None
    protocol: int = routes.Backend.HTTP
    # Further arguments of each of its servers, each with a space before it.
    server_arguments: str = ""
    # In sorted order.
    resources: tuple[Resource, ...] = ()
    # Other backends that its directives send requests to, such as that of an authentication service.
    auxiliaries: tuple["BackendSpec", ...] = ()
    table: EndpointTable | None = None
    # The backend to which its map entries lead instead while its Service has no endpoints.
    fallback: "BackendSpec | None" = None
    # The TLS arguments of its servers. If it has any, they replace the arguments that `protocol` implies.
    tls_arguments: str = ""

    @property
    def is_stream(self) -> bool:
        """Whether it forwards whole TCP connections, and not HTTP requests."""
        return self.rules.startswith(f"  {STREAM_DIRECTIVES[0]}\n")

    @property
    def key(self) -> str:
        """The name by which map entries refer to it: "b" (for backend) and a digest."""
        return "b" + digest(*self)

    def with_auxiliaries(self) -> Iterator["BackendSpec"]:
        """Yields this backend, and all backends that it needs."""
        yield self
        for auxiliary in self.auxiliaries:
            yield from auxiliary.with_auxiliaries()
        if self.fallback is not None:
            yield from self.fallback.with_auxiliaries()


def front_id(name: str) -> str:
    """Returns the name of a front's frontend in the configuration."""
    return "f" + digest(name)[:12]


class Line(NamedTuple):
    """A rule of HAProxy with its guard: the conditions that all have to hold for it to run."""

    directive: str
    guard: tuple[str, ...]

    def text(self, *outer_guard: str) -> str:
        """Returns the line for the configuration. `outer_guard` is tested first."""
        conditions = " ".join(filter(None, (*outer_guard, *self.guard)))
        return f"{self.directive} if {conditions}" if conditions else self.directive

    def texts(self, *outer_guard: str) -> list[str]:
        """Returns the same as `text`, or several `http-request` rules if that has too many words for a line.

        Each of these tests one part of the guard, and counts in txn.guard how many parts have held.
        """
        text = self.text(*outer_guard)
        if text.count(" ") < _LINE_WORDS_MAX:
            return [text]
        lines = ["http-request set-var(txn.guard) int(0)"]
        conditions = (*outer_guard, *self.guard)
        has_held = "{ var(txn.guard) -m int 0 }"
        for count, start in enumerate(range(0, len(conditions), _CONDITIONS_PER_LINE), 1):
            part = conditions[start : start + _CONDITIONS_PER_LINE]
            lines.append(Line(f"http-request set-var(txn.guard) int({count})", part).text(has_held))
            has_held = f"{{ var(txn.guard) -m int {count} }}"
        return [*lines, f"{self.directive} if {has_held}"]


def section(lines: list[str]) -> str:
    """Returns lines indented as the body of a configuration section."""
    return "".join(f"  {line}\n" for line in lines)


# The cookie of the rules that require sign-in (see `policies/sign_in.py`). Because of its prefix, a browser
# accepts it only over HTTPS, and only for exactly the host that sets it.
SESSION_COOKIE: Final = "__Host-orchestra-session"
HAS_SESSION_COOKIE: Final = "{ var(txn.sign_in_cookie) -m found }"
HAS_TICKET: Final = "{ var(txn.sign_in_ticket) -m found }"
# While any backend has this resource, the frontends have the rules of `frontends/session_cookie.py`.
SESSION_COOKIE_HIDING: Final = Resource("global", "sign-in", section(["# the frontends hide sessions"]))


def error_response_rule(status: int, why: str) -> str:
    """Returns a directive that responds with a plain-text error. The caller may append a condition."""
    page = escape_word(f"{status}: {why}\n")
    return f"http-request return status {status} content-type text/plain string {page}"


def resource_text(resources: Iterable[Resource], kind: Literal["global", "section"]) -> str:
    """Returns the configuration text of the resources of one kind."""
    return "".join(each.text for each in sorted(resources) if each.kind == kind)


def resource_files(resources: Iterable[Resource]) -> dict[str, str]:
    """Returns the content of each resource that is a file, by its name."""
    return {each.name: each.text for each in sorted(resources) if each.kind == "file"}


def with_backends_renamed(entries: Mapping[str, str], names: Mapping[str, str]) -> dict[str, str]:
    """Returns map entries in which the backends are replaced as `names` says. Further fields stay."""
    renamed = {}
    for key, target in entries.items():
        backend, colon, rest = target.partition(":")
        renamed[key] = names[backend] + colon + rest if backend in names else target
    return renamed


# A line of HAProxy's configuration has at most 64 words.
_NETWORKS_PER_LINE: Final = 50
_IPV4_MAPPED: Final = ipaddress.IPv6Network("::ffff:0:0/96")


def address_acl(name: str, address: str, cidrs: Iterable[str]) -> list[str]:
    """Returns the lines of an ACL that is true if the sample expression `address` is in one of the CIDRs."""
    networks = [pattern for network in cidrs for pattern in _patterns(network)]
    starts = range(0, len(networks), _NETWORKS_PER_LINE)
    lines = [f"acl {name} {address} {' '.join(networks[at : at + _NETWORKS_PER_LINE])}" for at in starts]
    return lines or [f"acl {name} always_false"]


def _patterns(text: str) -> list[str]:
    """Returns the ACL patterns that match exactly one network. An invalid text has none.

    HAProxy converts an address to the family of each pattern. So 10.0.0.0/8 would match the 6to4 addresses
    2002:a00::/24, and ::/0 would match all IPv4 addresses. Patterns in IPv6 form avoid both.
    """
    try:
        # The part after "%" would be an IPv6 zone, which may have any characters.
        network = ipaddress.ip_network(text.replace("%", "?"), strict=False)
    except ValueError:
        return []
    if isinstance(network, ipaddress.IPv4Network):
        return [f"::ffff:{network.network_address}/{_IPV4_MAPPED.prefixlen + network.prefixlen}"]
    if network != _IPV4_MAPPED and network.supernet_of(_IPV4_MAPPED):
        return [str(each) for each in network.address_exclude(_IPV4_MAPPED)]
    return [str(network)]
