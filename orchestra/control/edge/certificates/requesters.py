"""The Ingresses and Gateways by their wishes, and which namespace holds each host."""

import itertools
from collections.abc import Callable, Iterable, Iterator, Mapping, Set
from typing import Final, NamedTuple

from orchestra.base.records import dataclass
from orchestra.control.edge.certificates.desired_certificates import Wishes
from orchestra.control.edge.certificates.rate_limits import DAY, NOTHING, Changes, Record, Records
from orchestra.control.edge.route_table import RouteTable, parent_wildcard
from orchestra.objects.kinds import ApiObject
from orchestra.objects.network.https import RETRY, STANDINGS
from orchestra.security.auth.default_roles import SYSTEM_NAMESPACE

# The record of a host's holder stays while some object names the host.
_HOLDER_SECONDS: Final = 36500 * DAY
# Begins the key of a wildcard's record. It exists only once a certificate for the wildcard is issued.
_ISSUED: Final = "issued/"

# A namespace, and the name of a Secret.
SecretKey = tuple[str, str]
# Since when an object names a host: a Unix time, and a number that orders those of one second.
_Since = tuple[int, int]


class Ref(NamedTuple):
    """Names an Ingress or a Gateway."""

    kind: str
    namespace: str
    name: str


@dataclass(frozen=True, slots=True)
class Asker:
    """An Ingress or a Gateway, also one that asks for nothing."""

    obj: ApiObject
    wishes: Wishes


class Askers:
    """An index of all of them.

    secret_changed, object_changed: called when a Secret, or an object's standings, may need work.
    retried: called for each Secret of an object whose annotation RETRY has a new value.
    """

    def __init__(self, table: RouteTable) -> None:
        self._table = table
        self.secret_changed: Callable[[SecretKey], None] = lambda key: None
        self.object_changed: Callable[[Ref], None] = lambda ref: None
        self.retried: Callable[[SecretKey], None] = lambda key: None
        self.objects: dict[Ref, Asker] = {}
        self.secrets: dict[SecretKey, set[Ref]] = {}
        self._namers: dict[str, dict[Ref, _Since]] = {}
        # The named hosts that each wildcard covers.
        self._covered: dict[str, set[str]] = {}
        self._numbers = itertools.count()

    def put(self, ref: Ref, asker: Asker | None, now: int) -> None:
        """Notes the state of an object, or with None that it is gone."""
        before = self.objects.pop(ref, None)
        old, new = (Wishes() if each is None else each.wishes for each in (before, asker))
        if asker is not None:
            self.objects[ref], its = asker, asker.obj.metadata
            if new.issuer or new.problems or STANDINGS in its.annotations:
                self.object_changed(ref)
            if before and its.annotations.get(RETRY, "") not in (
                "",
                before.obj.metadata.annotations.get(RETRY),
            ):
                for name in new.secrets:
                    self.retried((ref.namespace, name))
            # An old object that gains a host has not named it for long.
            since = (now if before else its.creationTimestamp.seconds, next(self._numbers))
            for host in new.named - old.named:
                self._namers.setdefault(host, {})[ref] = since
                self._covered.setdefault(parent_wildcard(host), set()).add(host)
        if old == new:
            return
        for host in old.named - new.named:
            self._forget(host, ref)
        for name in {**old.secrets, **new.secrets}:
            key = ref.namespace, name
            self.secrets[key] = self.secrets.get(key, set()) - {ref} | (
                {ref} if name in new.secrets else set()
            )
            if not self.secrets[key]:
                del self.secrets[key]
            self.secret_changed(key)
        self._tell_rivals(ref.namespace, old.named ^ new.named)

    def _forget(self, host: str, ref: Ref) -> None:
        del self._namers[host][ref]
        if not self._namers[host]:
            del self._namers[host]
            self._covered[wildcard := parent_wildcard(host)].remove(host)
            if not self._covered[wildcard]:
                del self._covered[wildcard]

    def _tell_rivals(self, namespace: str, hosts: Iterable[str]) -> None:
        names = {name for host in hosts for name in (host, parent_wildcard(host))}
        for rival in {
            ref for name in names for ref in self._namers.get(name, ()) if ref.namespace != namespace
        }:
            for secret in self.objects[rival].wishes.secrets:
                self.secret_changed((rival.namespace, secret))

    def asking(self, key: SecretKey) -> list[Asker]:
        """The objects that ask for a Secret, from the oldest."""
        found = [self.objects[ref] for ref in sorted(self.secrets.get(key, ()))]
        return sorted(found, key=lambda each: each.obj.metadata.creationTimestamp.seconds)

    def _claims(self, host: str, namespace: str) -> Iterator[tuple[_Since, str]]:
        """Since when each namespace names a host. A route names it for the namespace of its Gateway."""
        for ref, since in self._namers.get(host, {}).items():
            yield since, ref.namespace
        for front, created, source in self._table.sources_of(host):
            if front.count("/") == 2 and "Route/" in source and source.split("/")[1] != namespace:
                yield (created, 0), front.partition("/")[0]

    def _is_named_by(self, host: str, holder: str, namespace: str) -> bool:
        return any(each == holder for _, each in self._claims(host, namespace))

    def _recorded(self, key: str, namespace: str, holders: Records) -> str:
        """The namespace in a record of the ledger, or "" if it does not name the record's host any more."""
        holder = holders.get(key, NOTHING).text
        return holder if holder and self._is_named_by(key.removeprefix(_ISSUED), holder, namespace) else ""

    def holder(self, host: str, namespace: str, holders: Records) -> str:
        """The namespace that may have a certificate for a host which `namespace` names.

        The recorded holder keeps a host while it names it. Otherwise the host goes to the namespace that has
        been issued a wildcard for it, or else to the first one to have named it.
        """
        if host.startswith("*."):
            return self._wildcard_holder(host, namespace, holders)
        holder = self._recorded(host, namespace, holders)
        holder = holder or self._recorded(_ISSUED + parent_wildcard(host), namespace, holders)
        return holder or min(self._claims(host, namespace))[1]

    def _wildcard_holder(self, wildcard: str, namespace: str, holders: Records) -> str:
        """A wildcard is refused if another namespace names a host below it, unless it was issued before."""
        if namespace == SYSTEM_NAMESPACE:
            # Whoever reads the Secrets there has the key of the authority itself.
            return namespace
        below = sorted({*self._covered.get(wildcard, ()), *self._table.hosts_below(wildcard)} - {wildcard})
        holder = self._recorded(_ISSUED + wildcard, namespace, holders)
        if holder:
            # Naming a host later does not take the wildcard away. Holding one of its certificates does.
            rivals = (self._recorded(host, namespace, holders) for host in below)
        else:
            holder = min(self._claims(wildcard, namespace))[1]
            rivals = (each for host in below for _, each in self._claims(host, namespace))
        return next((each for each in rivals if each not in ("", namespace)), holder)

    def holder_changes(
        self, namespace: str, found: Mapping[str, str], issued: Set[str], holders: Records, now: int
    ) -> Changes:
        """Records the holders of hosts that are news, and with them drops the hosts that no object names.

        found: the holder of each host. issued: the hosts that `namespace` gets a certificate for.
        """
        wanted = {host: holder for host, holder in found.items() if not host.startswith("*.")}
        if namespace != SYSTEM_NAMESPACE:
            wanted |= {_ISSUED + host: namespace for host in issued if host.startswith("*.")}
        changes: Changes = {
            key: Record(since=now, keep=now + _HOLDER_SECONDS, text=holder)
            for key, holder in wanted.items()
            if holders.get(key, NOTHING).text != holder
        }
        if not changes:
            return changes
        unnamed = (key for key in holders if key.removeprefix(_ISSUED) not in self._namers)
        return changes | dict.fromkeys(unnamed)
