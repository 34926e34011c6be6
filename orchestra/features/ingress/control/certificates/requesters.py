"""Indexes Ingresses and Gateways by the TLS Secrets that they request, and decides who owns each host name.

An Ingress, a Gateway or a route (an HTTPRoute or a GRPCRoute) *names* the hosts in its spec. The first
namespace to name a host is its owner, for as long as it keeps naming it, and only the owner gets a
certificate for the host.

The owners are persisted, so that they survive a restart of the controllers. The parameter `owners` has the
stored records, under keys such as "a.example.com" or, for a wildcard, "issued/*.example.com". A record's
`text` is the owning namespace.
"""

import itertools
from collections.abc import Callable, Iterable, Iterator, Mapping, Set
from dataclasses import dataclass
from typing import Final, NamedTuple

from orchestra.features.ingress.control.certificates.desired_certificates import DesiredCertificates
from orchestra.features.ingress.control.certificates.rate_limits import (
    DAY,
    EMPTY_RECORD,
    RecordChanges,
    Records,
    StateRecord,
)
from orchestra.features.ingress.control.route_table import RouteTable, parent_wildcard
from orchestra.features.ingress.model.https import RETRY, STATUS_ANNOTATION
from orchestra.objects.kinds import ApiObject
from orchestra.security.auth.default_roles import SYSTEM_NAMESPACE

# 100 years, so that an owner's record does not expire. `owner_changes` deletes the obsolete ones instead.
_OWNER_RECORD_SECONDS: Final = 36500 * DAY
# The prefix of the key of a wildcard's record, which exists only once the wildcard is granted a certificate.
_WILDCARD_PREFIX: Final = "issued/"

# A namespace, and the name of a Secret.
SecretKey = tuple[str, str]
# Since when an object names a host: a Unix time, and a counter that breaks ties within one second.
_Since = tuple[int, int]


class RequesterRef(NamedTuple):
    """Identifies an Ingress or a Gateway."""

    kind: str
    namespace: str
    name: str


@dataclass(frozen=True, slots=True)
class Requester:
    """An Ingress or a Gateway with the certificates that it requests, which may be none."""

    obj: ApiObject
    desired: DesiredCertificates


class RequesterIndex:
    """The index of all Ingresses and Gateways.

    table: tells the hosts of HTTPRoutes and GRPCRoutes.
    secret_changed: called with a Secret that needs a reconcile.
    object_changed: called with an object whose STATUS_ANNOTATION may need an update.
    retry_requested: called for each Secret of an object whose annotation RETRY has a new value.
    """

    def __init__(self, table: RouteTable) -> None:
        self._table = table
        self.secret_changed: Callable[[SecretKey], None] = lambda key: None
        self.object_changed: Callable[[RequesterRef], None] = lambda ref: None
        self.retry_requested: Callable[[SecretKey], None] = lambda key: None
        self.objects: dict[RequesterRef, Requester] = {}
        # The objects that request each Secret.
        self.secrets: dict[SecretKey, set[RequesterRef]] = {}
        # For each host, the objects that name it, and since when.
        self._objects_by_host: dict[str, dict[RequesterRef, _Since]] = {}
        # The hosts of `_objects_by_host`, by the wildcard that covers them.
        self._hosts_by_wildcard: dict[str, set[str]] = {}
        self._tie_breakers = itertools.count()

    def put(self, ref: RequesterRef, requester: Requester | None, now: int) -> None:
        """Adds or updates an object, or with None removes it."""
        before = self.objects.pop(ref, None)
        old, new = (DesiredCertificates() if each is None else each.desired for each in (before, requester))
        if requester is not None:
            self.objects[ref] = requester
            metadata = requester.obj.metadata
            if new.issuer or new.problems or STATUS_ANNOTATION in metadata.annotations:
                self.object_changed(ref)
            retry = metadata.annotations.get(RETRY, "")
            if before and retry and retry != before.obj.metadata.annotations.get(RETRY):
                for name in new.secrets:
                    self.retry_requested((ref.namespace, name))
            # A host that is added to an existing object counts from now, not from the object's creation.
            since = (now if before else metadata.creationTimestamp.seconds, next(self._tie_breakers))
            for host in new.named_hosts - old.named_hosts:
                self._objects_by_host.setdefault(host, {})[ref] = since
                self._hosts_by_wildcard.setdefault(parent_wildcard(host), set()).add(host)
        if old == new:
            return
        for host in old.named_hosts - new.named_hosts:
            self._forget(host, ref)
        for name in {**old.secrets, **new.secrets}:
            key = ref.namespace, name
            refs = self.secrets.get(key, set()) - {ref}
            if name in new.secrets:
                refs.add(ref)
            self.secrets[key] = refs
            if not self.secrets[key]:
                del self.secrets[key]
            self.secret_changed(key)
        self._notify_other_namespaces(ref.namespace, old.named_hosts ^ new.named_hosts)

    def _forget(self, host: str, ref: RequesterRef) -> None:
        del self._objects_by_host[host][ref]
        if not self._objects_by_host[host]:
            del self._objects_by_host[host]
            wildcard = parent_wildcard(host)
            self._hosts_by_wildcard[wildcard].remove(host)
            if not self._hosts_by_wildcard[wildcard]:
                del self._hosts_by_wildcard[wildcard]

    def _notify_other_namespaces(self, namespace: str, hosts: Iterable[str]) -> None:
        """Queues the Secrets of other namespaces whose right to one of these hosts may have changed."""
        names = {name for host in hosts for name in (host, parent_wildcard(host))}
        for other in {
            ref for name in names for ref in self._objects_by_host.get(name, ()) if ref.namespace != namespace
        }:
            for secret in self.objects[other].desired.secrets:
                self.secret_changed((other.namespace, secret))

    def requesters_of(self, key: SecretKey) -> list[Requester]:
        """Returns the objects that request a Secret, the oldest first."""
        found = [self.objects[ref] for ref in sorted(self.secrets.get(key, ()))]
        return sorted(found, key=lambda each: each.obj.metadata.creationTimestamp.seconds)

    def hosts_of(self, key: SecretKey) -> list[str]:
        """Returns the hosts that all objects together request for a Secret, sorted."""
        requests = (self.objects[ref].desired.secrets[key[1]] for ref in self.secrets.get(key, ()))
        return sorted({host for hosts in requests for host in hosts})

    def _namespaces_naming(self, host: str, asking_namespace: str) -> Iterator[tuple[_Since, str]]:
        """Yields (since when, namespace) for each object that names a host.

        A route counts for the namespace of its Gateway. The routes in `asking_namespace`, which wants a
        certificate for the host, are skipped. Otherwise, if namespace A attached its own route to a Gateway
        in namespace B, B could become the owner, and A would be refused.
        """
        for ref, since in self._objects_by_host.get(host, {}).items():
            yield since, ref.namespace
        # `source` is the Ingress or route, as KIND/NAMESPACE/NAME. `listener` says where the host is served:
        # NAMESPACE/GATEWAY/PORT for a port of a Gateway, or nodes/PORT for a port of the nodes.
        for listener, created, source in self._table.sources_of(host):
            is_gateway_route = listener.count("/") == 2 and "Route/" in source
            if is_gateway_route and source.split("/")[1] != asking_namespace:
                yield (created, 0), listener.partition("/")[0]

    def _is_named_by(self, host: str, owner: str, asking_namespace: str) -> bool:
        return any(each == owner for _, each in self._namespaces_naming(host, asking_namespace))

    def _recorded_owner(self, key: str, asking_namespace: str, owners: Records) -> str:
        """Returns the namespace in an owner's record, or "" if it no longer names the record's host."""
        owner = owners.get(key, EMPTY_RECORD).text
        host = key.removeprefix(_WILDCARD_PREFIX)
        return owner if owner and self._is_named_by(host, owner, asking_namespace) else ""

    def owner(self, host: str, namespace: str, owners: Records) -> str:
        """Returns the namespace that owns a host, for a certificate request from `namespace`.

        An Ingress or a Gateway in `namespace` must name the host. The recorded owner keeps a host while it
        names it. Otherwise the host goes to the recorded owner of the wildcard that covers it, or else to the
        first namespace that named it.
        """
        if host.startswith("*."):
            return self._wildcard_owner(host, namespace, owners)
        owner = self._recorded_owner(host, namespace, owners)
        owner = owner or self._recorded_owner(_WILDCARD_PREFIX + parent_wildcard(host), namespace, owners)
        return owner or min(self._namespaces_naming(host, namespace))[1]

    def _wildcard_owner(self, wildcard: str, namespace: str, owners: Records) -> str:
        """Like `owner`, for a wildcard such as *.example.com.

        `namespace` must not get a certificate that is valid for another namespace's host, such as
        a.example.com. So if there is such a competing namespace, it is returned in place of the owner. While
        the wildcard has no recorded owner, any namespace that names such a host competes. Afterwards, only
        the recorded owner of such a host does.
        """
        if namespace == SYSTEM_NAMESPACE:
            # kube-system gets any wildcard. A user who can read its Secrets has the private key of the
            # cluster's CA anyway.
            return namespace
        # The hosts that the wildcard covers, from Ingresses and Gateways and from the routing rules.
        covered = sorted(
            {*self._hosts_by_wildcard.get(wildcard, ()), *self._table.hosts_below(wildcard)} - {wildcard}
        )
        owner = self._recorded_owner(_WILDCARD_PREFIX + wildcard, namespace, owners)
        if owner:
            competitors = (self._recorded_owner(host, namespace, owners) for host in covered)
        else:
            owner = min(self._namespaces_naming(wildcard, namespace))[1]
            competitors = (each for host in covered for _, each in self._namespaces_naming(host, namespace))
        return next((each for each in competitors if each not in ("", namespace)), owner)

    def owner_changes(
        self, namespace: str, owner_by_host: Mapping[str, str], issued: Set[str], owners: Records, now: int
    ) -> RecordChanges:
        """Returns the changes that record new owners.

        `owner_by_host` has the result of `owner` for each host that `namespace` requests, and `issued` has
        those for which it gets a certificate. If there is a new owner, the changes also delete the records of
        the hosts that no Ingress or Gateway names.
        """
        wanted = {host: owner for host, owner in owner_by_host.items() if not host.startswith("*.")}
        if namespace != SYSTEM_NAMESPACE:
            wanted |= {_WILDCARD_PREFIX + host: namespace for host in issued if host.startswith("*.")}
        changes: RecordChanges = {
            key: StateRecord(since=now, keep=now + _OWNER_RECORD_SECONDS, text=owner)
            for key, owner in wanted.items()
            if owners.get(key, EMPTY_RECORD).text != owner
        }
        if not changes:
            return changes
        unnamed = (key for key in owners if key.removeprefix(_WILDCARD_PREFIX) not in self._objects_by_host)
        return changes | dict.fromkeys(unnamed)
