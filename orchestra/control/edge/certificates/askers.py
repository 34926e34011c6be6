"""The Ingresses and Gateways by their wishes, and which namespace holds each host."""

import itertools
from collections.abc import Callable, Iterable, Iterator, Mapping
from typing import Final, NamedTuple

from orchestra.base.records import dataclass
from orchestra.control.edge.certificates.limits import DAY, NOTHING, Changes, Record, Records
from orchestra.control.edge.certificates.wishes import Wishes
from orchestra.control.edge.table import Table
from orchestra.objects.kinds import ApiObject
from orchestra.objects.network.https import RETRY, STANDINGS

# The record of a host's holder stays while some object names the host.
_HOLDER_SECONDS: Final = 36500 * DAY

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


def _wildcard_over(host: str) -> str:
    return f"*.{host.partition('.')[2]}"


class Askers:
    """An index of all of them.

    secret_changed, object_changed: called when a Secret, or an object's standings, may need work.
    retried: called for each Secret of an object whose annotation RETRY has a new value.
    """

    def __init__(self, table: Table) -> None:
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
                self._covered.setdefault(_wildcard_over(host), set()).add(host)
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
            self._covered[wildcard := _wildcard_over(host)].remove(host)
            if not self._covered[wildcard]:
                del self._covered[wildcard]

    def _tell_rivals(self, namespace: str, hosts: Iterable[str]) -> None:
        names = {name for host in hosts for name in (host, _wildcard_over(host))}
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

    def holder(self, host: str, namespace: str, holders: Records) -> str:
        """The namespace that holds a host which `namespace` names.

        It is the recorded one while that still names the host, and otherwise the first to have named it.
        A wildcard is held by the first namespace to have named it or a host that it covers.
        """
        names = {host, *self._covered.get(host, ())}
        claims = [claim for name in names for claim in self._claims(name, namespace)]
        recorded = holders.get(host, NOTHING).text
        return recorded if any(each == recorded for _, each in claims) else min(claims)[1]

    def holder_changes(self, found: Mapping[str, str], holders: Records, now: int) -> Changes:
        """Records the holders of hosts that are news, and with them drops the hosts that no object names."""
        changes: Changes = {
            host: Record(since=now, keep=now + _HOLDER_SECONDS, text=holder)
            for host, holder in found.items()
            if holders.get(host, NOTHING).text != holder
        }
        return changes and changes | dict.fromkeys(host for host in holders if host not in self._namers)
