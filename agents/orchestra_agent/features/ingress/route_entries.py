"""The node's copy of the routes for its proxy, as the leader has sent them.

An entry is a front, a host name with its rules, or a certificate. A session begins with a full list
of all objects, whose last batch has `Orders.synced` set. A new leader may send its entries after that batch:
see `_is_pending`.
"""

from collections import Counter
from collections.abc import Iterable
from typing import TypeVar

from orchestra.features.ingress.model.route_revisions import unguard_rules
from orchestra.pb import PARSE_ERRORS
from orchestra.pb import agent_v1_pb2 as wire
from orchestra.pb import routes_v1_pb2 as routes
from orchestra_agent.features.ingress.haproxy.desired import (
    HostKey,
    ProtectedPort,
    ServicePort,
    host_key,
    protected_ports,
    service_ports,
)

# The type of an entry, followed by its name or, for a host, by its HostKey.
_Key = tuple[str, str] | tuple[str, str, str, bool]


T = TypeVar("T")


class RouteEntries:
    """The current entries. An unchanged entry stays the same object, so that later comparisons are cheap."""

    def __init__(self) -> None:
        self.fronts: dict[str, routes.Front] = {}
        self.hosts: dict[HostKey, routes.Host] = {}
        self.certificates: dict[str, bytes] = {}
        # Increases with each change.
        self.revision = 0
        # For each port of a Service, the number of entries in `hosts` whose rules send requests to it.
        self.backends: Counter[ServicePort] = Counter()
        # The same for the ports that rules protect.
        self.protected: Counter[ProtectedPort] = Counter()
        # All current entries, serialized as the master has sent them.
        self._encoded: dict[_Key, bytes] = {}
        # The part of a session's full list that has arrived, which takes effect only as a whole. None at
        # other times.
        self._listed: dict[_Key, bytes] | None = None
        # Whether a batch with `Orders.synced` has arrived in this session.
        self.is_synced = False
        # Whether the master has said that more entries of the full list will follow after `synced`. A newly
        # elected master does so while it is still computing its routes, by adding an object that has only
        # the flag `routes_pending`. After sending all entries, it removes that object, which ends the list.
        self._is_pending = False

    def __bool__(self) -> bool:
        return bool(self._encoded)

    @property
    def is_listing(self) -> bool:
        """Whether the full list at the start of a session is still incomplete."""
        return self._listed is not None

    def start_list(self) -> None:
        """Prepares for the full list of a new session."""
        self._listed = {}
        self.is_synced = False
        self._is_pending = False

    def handle(self, orders: wire.Orders) -> bool:
        """Applies the entries in a batch of updates. Returns whether any entry has changed."""
        changed = False
        for order in orders.orders:
            if order.object.routes_pending:
                self._is_pending = not order.removed
            if not order.object.HasField("route"):
                continue
            key = _key(order.object.route)
            if key is None:
                continue
            if self._listed is None:
                changed |= self._set(key, None if order.removed else order.object.route)
            elif order.removed:
                self._listed.pop(key, None)
            else:
                self._listed[key] = order.object.route
        self.is_synced |= orders.synced
        if self.is_synced and not self._is_pending and self._listed is not None:
            listed, self._listed = self._listed, None
            for key in [*(key for key in self._encoded if key not in listed), *listed]:
                changed |= self._set(key, listed.get(key))
        return changed

    def dump(self) -> bytes:
        """Encodes the entries as an `Orders` message, which the agent passes to `handle` after a restart."""
        objects = (wire.OrderedObject(route=self._encoded[key]) for key in sorted(self._encoded))
        return wire.Orders(orders=[wire.Order(object=each) for each in objects]).SerializeToString()

    def _set(self, key: _Key, encoded: bytes | None) -> bool:
        before = self._encoded.get(key)
        if before == encoded:
            return False
        self.revision += 1
        if before is not None:
            del self._encoded[key]
            self._remove(routes.Piece.FromString(before))
        if encoded is not None:
            self._encoded[key] = encoded
            self._add(routes.Piece.FromString(encoded))
        return True

    def _add(self, entry: routes.Piece) -> None:
        if entry.HasField("front"):
            self.fronts[entry.front.name] = entry.front
        elif entry.HasField("host"):
            self.hosts[host_key(entry.host)] = unguard_rules(entry.host)
            self.backends.update(_needed_ports(entry.host))
            self.protected.update(protected_ports(entry.host))
        else:
            self.certificates[entry.certificate.name] = entry.certificate.pem

    def _remove(self, entry: routes.Piece) -> None:
        if entry.HasField("front"):
            del self.fronts[entry.front.name]
        elif entry.HasField("host"):
            host = self.hosts.pop(host_key(entry.host))
            _count_down(self.backends, _needed_ports(host))
            _count_down(self.protected, protected_ports(host))
        else:
            del self.certificates[entry.certificate.name]


def _needed_ports(host: routes.Host) -> set[ServicePort]:
    """A refused rule has no backend, but the endpoints of the port that it protects are needed too."""
    return service_ports(host) | {each.port for each in protected_ports(host)}


def _count_down(counts: Counter[T], keys: Iterable[T]) -> None:
    for key in keys:
        counts[key] -= 1
        if not counts[key]:
            del counts[key]


def _key(encoded: bytes) -> _Key | None:
    """Returns the key of an encoded entry, or None if this version of the agent cannot read the entry."""
    try:
        entry = routes.Piece.FromString(encoded)
    except PARSE_ERRORS:
        return None
    match entry.WhichOneof("piece"):
        case "front":
            return "front", entry.front.name
        case "host":
            return "host", *host_key(entry.host)
        case "certificate":
            return "certificate", entry.certificate.name
    return None
