"""The table of routes: what each source asks for, merged into the pieces of `routes_v1.proto`.

A change marks only its own pieces, and `take()` merges those. Rules are kept encoded, so that merging a host
is a sort and a join.
"""

import re
from collections import Counter
from collections.abc import Callable, Mapping, Sequence, Set
from dataclasses import field
from enum import IntEnum
from operator import itemgetter
from typing import Final, NamedTuple
from urllib.parse import unquote

from orchestra.base.records import dataclass
from orchestra.base.varint import varint
from orchestra.objects.network.path_patterns import RuleOutline, literal_start, serving_order
from orchestra.pb import routes_v1_pb2 as routes

# The limits of one host at one front. They keep a piece far below the size of a message.
HOST_RULES_MAX: Final = 10_000
HOST_BYTES_MAX: Final = 2 * 1024 * 1024

# HTTP/2 without TLS and HTTP with it, by a port's appProtocol in lower case.
PROTOCOLS: Final = {
    **dict.fromkeys(("kubernetes.io/h2c", "h2c", "http2", "grpc"), routes.Backend.H2C),
    **dict.fromkeys(("kubernetes.io/wss", "wss", "https", "grpcs"), routes.Backend.HTTPS),
}

_RULES_FIELD: Final = b"\x22"  # Host.rules
_HOST_FIELD: Final = b"\x12"  # Piece.host
_IS_UNUSUAL: Final = re.compile(r"[%\\]|//")


def nodes_front(port: int) -> str:
    """The name of the front for a port of the nodes."""
    return f"nodes/{port}"


def wildcard_over(host: str) -> str:
    """The wildcard whose certificate is valid for a host. For a wildcard, that is itself."""
    return f"*.{host.partition('.')[2]}"


class Tier(IntEnum):
    """Rules of an earlier tier come first, whatever they match."""

    CHALLENGE = 0
    ROUTE = 1
    DEFAULT = 2
    LAST = 3


class Ranked(NamedTuple):
    """A rule as the table keeps it."""

    # The lower one comes first. In a tie the older source does, and then the source's own order.
    rank: tuple[int, ...]
    # The rule's matches alone, as an encoded Rule. Of the rules with the same ones only the first is served.
    match: bytes
    # As a field of a Host.
    encoded: bytes
    # As in RuleOutline.
    start: str
    is_widened: bool


def ranked(rule: routes.Rule, tier: Tier = Tier.ROUTE, *, widens: str | None = None) -> Ranked:
    """Gives a rule the Gateway API's precedence: exact path, longest prefix, method, headers, parameters.

    A pattern counts as the prefix with which it begins, and comes before that prefix. `widens` is given
    for a rule that stands in for an invalid one. It is that one's path, whose length ranks it among patterns.
    """
    path = rule.path
    if path.type == routes.Match.PATTERN:
        start = literal_start(path.value).rstrip("/")
        pattern_length = len(widens or path.value)
    else:
        if _IS_UNUSUAL.search(path.value):
            path = _plainest(path)
        start = path.value
        pattern_length = 0
    rank = (
        tier,
        path.type != routes.Match.EXACT,
        -len(start),
        -pattern_length,
        not rule.method,
        -len(rule.headers),
        -len(rule.query_parameters),
    )
    match = routes.Rule(
        path=path, method=rule.method, headers=rule.headers, query_parameters=rule.query_parameters
    )
    body = rule.SerializeToString()
    encoded = b"".join((_RULES_FIELD, varint(len(body)), body))
    return Ranked(rank, match.SerializeToString(), encoded, start, widens is not None)


def _plainest(path: routes.Match) -> routes.Match:
    """Decodes a path as the proxy does, so that another spelling does not outrank an older rule."""
    value = re.sub(r"[/\\]+", "/", unquote(path.value))
    return routes.Match(
        type=path.type, value=value.rstrip("/") if path.type == routes.Match.PREFIX else value
    )


class HostKey(NamedTuple):
    """Names a Host, by the fields of that message."""

    front: str
    name: str
    one_label: bool = False


class HostPart(NamedTuple):
    """What one source asks of one host. The oldest source that names a certificate wins."""

    rules: Sequence[Ranked] = ()
    certificate: str = ""
    ends_search: bool = False


@dataclass(frozen=True, slots=True)
class Routes:
    """All that one object asks for."""

    # KIND/NAMESPACE/NAME, as in Rule.source.
    source: str
    # The object's creationTimestamp, in seconds. In a tie NAMESPACE/NAME decides.
    created: int
    hosts: Mapping[HostKey, HostPart] = field(default_factory=dict)
    # Of several fronts with one name, that of the oldest source is served. A host needs its front from some
    # source, not from its own.
    fronts: Sequence[routes.Front] = ()
    # The certificates that its hosts and fronts name.
    certificates: Sequence[routes.Certificate] = ()


class Loss(NamedTuple):
    """Something of a source that is not served."""

    host: HostKey
    # The source that has won it. It is "" if the host is over its limits, and serves nothing of this source.
    winner: str
    # The Ranked.match of the lost rule. It is None for the certificate.
    match: bytes | None = None


class Change(NamedTuple):
    """A changed piece. Its key is a HostKey, ("front", NAME) or ("certificate", NAME)."""

    key: tuple[object, ...]
    # An encoded Piece.
    piece: bytes
    removed: bool = False


def removal(key: tuple[object, ...]) -> Change:
    """The change that removes a piece."""
    if isinstance(key, HostKey):
        piece = routes.Piece(host=routes.Host(front=key.front, name=key.name, one_label=key.one_label))
    elif key[0] == "front":
        piece = routes.Piece(front=routes.Front(name=str(key[1])))
    else:
        piece = routes.Piece(certificate=routes.Certificate(name=str(key[1])))
    return Change(key, piece.SerializeToString(), removed=True)


# Sorts sources from the oldest: creation, NAMESPACE/NAME, and the source itself.
_Age = tuple[int, str, str]


def _age(asked: Routes) -> _Age:
    return asked.created, asked.source.partition("/")[2], asked.source


class Table:
    """The routes of all sources.

    changed: called when take() has something new. losses_changed: called with a source, by take().
    """

    def __init__(
        self,
        changed: Callable[[], None] = lambda: None,
        losses_changed: Callable[[str], None] = lambda source: None,
    ) -> None:
        self._changed = changed
        self._losses_changed = losses_changed
        self._sources: dict[str, Routes] = {}
        self._hosts: dict[HostKey, dict[_Age, HostPart]] = {}
        # The keys of `_hosts`, by their names.
        self._named: dict[str, dict[HostKey, None]] = {}
        # The names of `_named`, by the wildcard of one label that covers them.
        self._covered: dict[str, set[str]] = {}
        self._fronts: dict[str, dict[_Age, routes.Front]] = {}
        # The version of each certificate that was put last, and how many sources name it.
        self._certificates: dict[str, routes.Certificate] = {}
        self._users: Counter[str] = Counter()
        self._losses: dict[str, dict[HostKey, list[Loss]]] = {}
        self._losers: dict[HostKey, list[str]] = {}
        # What take() has yet to return. They are dictionaries for the sake of their order.
        self._new_certificates: dict[str, None] = {}
        self._changed_fronts: dict[str, None] = {}
        self._changed_hosts: dict[HostKey, None] = {}
        self._unused_certificates: dict[str, None] = {}

    def sources(self, kind: str) -> list[str]:
        """The sources of a kind, for a part that starts again and has to remove what is gone."""
        return [source for source in self._sources if source.startswith(f"{kind}/")]

    def front(self, name: str) -> routes.Front | None:
        """The front that is served under a name."""
        asked = self._fronts.get(name)
        return asked[min(asked)] if asked else None

    def fronts(self) -> list[routes.Front]:
        """The fronts that are served."""
        return [asked[min(asked)] for asked in self._fronts.values() if asked]

    def sources_of(self, host: str) -> list[tuple[str, int, str]]:
        """The front, the creation and the name of each source that asks for exactly this host."""
        keys = (key for key in self._named.get(host, ()) if key.front in self._fronts)
        return [(key.front, age[0], age[2]) for key in keys for age in self._hosts[key]]

    def hosts_below(self, wildcard: str) -> Set[str]:
        """The names of the hosts that a certificate for this wildcard is valid for."""
        return self._covered.get(wildcard, frozenset())

    def losses(self, source: str) -> list[Loss]:
        """What a source has lost to others, as of the last take()."""
        return [loss for losses in self._losses.get(source, {}).values() for loss in losses]

    def put(self, asked: Routes) -> None:
        """Replaces all that a source asks for. Putting the same again changes nothing."""
        self._replace(self._sources.get(asked.source), asked)
        self._sources[asked.source] = asked

    def remove(self, source: str) -> None:
        """Removes all that a source has asked for, if anything."""
        if (before := self._sources.pop(source, None)) is not None:
            self._replace(before, Routes(source, before.created))

    def _replace(self, before: Routes | None, after: Routes) -> None:
        if before is None:
            before = Routes(after.source, after.created)
        old_age = _age(before)
        new_age = _age(after)
        for key in {**before.hosts, **after.hosts}:
            if old_age != new_age or before.hosts.get(key) != after.hosts.get(key):
                parts = self._hosts.setdefault(key, {})
                self._named.setdefault(key.name, {})[key] = None
                self._covered.setdefault(wildcard_over(key.name), set()).add(key.name)
                parts.pop(old_age, None)
                if key in after.hosts:
                    parts[new_age] = after.hosts[key]
                self._changed_hosts[key] = None
        if old_age != new_age or before.fronts != after.fronts:
            for front in before.fronts:
                self._fronts[front.name].pop(old_age, None)
                self._changed_fronts[front.name] = None
            for front in after.fronts:
                self._fronts.setdefault(front.name, {})[new_age] = front
                self._changed_fronts[front.name] = None
        for certificate in after.certificates:
            self._users[certificate.name] += 1
            if self._certificates.get(certificate.name) != certificate:
                self._certificates[certificate.name] = certificate
                self._new_certificates[certificate.name] = None
        for certificate in before.certificates:
            self._users[certificate.name] -= 1
            if not self._users[certificate.name]:
                self._unused_certificates[certificate.name] = None
        if self.has_changes:
            self._changed()

    @property
    def has_changes(self) -> bool:
        """Whether take() has work."""
        return bool(
            self._new_certificates or self._changed_fronts or self._changed_hosts or self._unused_certificates
        )

    def take(self, work: int) -> list[Change]:
        """The next changes, for about `work` rules and pieces. A piece may be the same as before.

        In their order a certificate comes before all that names it, and goes after it.
        """
        changes = []
        for name in tuple(self._new_certificates)[:work]:
            del self._new_certificates[name]
            piece = routes.Piece(certificate=self._certificates[name])
            changes.append(Change(("certificate", name), piece.SerializeToString()))
        if self._new_certificates:
            return changes
        for name in self._changed_fronts:
            if (front := self.front(name)) is not None:
                changes.append(Change(("front", name), routes.Piece(front=front).SerializeToString()))
            else:
                del self._fronts[name]
                changes.append(removal(("front", name)))
        self._changed_fronts.clear()
        for key in tuple(self._changed_hosts)[:work]:
            if work > 0:
                del self._changed_hosts[key]
                work -= 1 + sum(len(part.rules) for part in self._hosts[key].values())
                changes.append(self._merge(key))
        if not self._changed_hosts:
            for name in self._unused_certificates:
                if not self._users[name]:
                    del self._users[name], self._certificates[name]
                    changes.append(removal(("certificate", name)))
            self._unused_certificates.clear()
        return changes

    def _merge(self, key: HostKey) -> Change:
        parts = self._hosts[key]
        piece, losses = _merged(key, [(age[2], parts[age]) for age in sorted(parts)])
        for source in dict.fromkeys((*self._losers.pop(key, ()), *losses)):
            known = self._losses.setdefault(source, {})
            before = known.pop(key, None)
            if source in losses:
                known[key] = losses[source]
            elif not known:
                del self._losses[source]
            if before != losses.get(source):
                self._losses_changed(source)
        if losses:
            self._losers[key] = list(losses)
        if parts:
            return Change(key, piece)
        del self._hosts[key], self._named[key.name][key]
        if not self._named[key.name]:
            del self._named[key.name]
            wildcard = wildcard_over(key.name)
            self._covered[wildcard].remove(key.name)
            if not self._covered[wildcard]:
                del self._covered[wildcard]
        return removal(key)


def _merged(key: HostKey, parts: list[tuple[str, HostPart]]) -> tuple[bytes, dict[str, list[Loss]]]:
    """The encoded Piece of a host, and what each source loses in it. `parts` begins with the oldest."""
    host = routes.Host(front=key.front, name=key.name, one_label=key.one_label)
    losses: dict[str, list[Loss]] = {}
    candidates: list[tuple[tuple[int, ...], Ranked, str]] = []
    size = 0
    certificate_source = ""
    for source, part in parts:
        host.ends_search |= part.ends_search
        needed = sum(len(rule.encoded) for rule in part.rules)
        if size + needed > HOST_BYTES_MAX or len(candidates) + len(part.rules) > HOST_RULES_MAX:
            losses[source] = [Loss(key, "")]
            continue
        size += needed
        candidates += ((rule.rank, rule, source) for rule in part.rules)
        if part.certificate and not certificate_source:
            host.certificate = part.certificate
            certificate_source = source
        elif part.certificate and part.certificate != host.certificate:
            losses[source] = [Loss(key, certificate_source)]
    served: list[tuple[Ranked, str]] = []
    winners: dict[bytes, tuple[tuple[int, ...], str]] = {}
    for rank, rule, source in sorted(candidates, key=itemgetter(0)):
        if rule.is_widened:
            # Nobody has asked for its matches, so it conflicts with no other rule.
            served.append((rule, source))
        elif (winner := winners.get(rule.match)) is None:
            winners[rule.match] = rank, source
            served.append((rule, source))
        elif winner[0] == rank and winner[1] != source:
            # A rule of a later rank, such as a default backend, is meant to give way.
            losses.setdefault(source, []).append(Loss(key, winner[1], rule.match))
    if any(rule.is_widened for rule, _ in served):
        outlines = [RuleOutline(source, rule.start, rule.is_widened) for rule, source in served]
        served = [served[index] for index in serving_order(outlines)]
    body = b"".join([host.SerializeToString(), *(rule.encoded for rule, _ in served)])
    return b"".join((_HOST_FIELD, varint(len(body)), body)), losses
