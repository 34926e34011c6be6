"""The pieces of the model of routes that the masters have sent to this node. Pure."""

from collections import Counter

from google.protobuf.message import DecodeError

from orchestra.pb import agent_v1_pb2 as wire
from orchestra.pb import routes_v1_pb2 as routes
from orchestra_agent.network.ingress.haproxy.desired import HostKey, ServicePort, host_key, service_ports

_Key = tuple[str, str] | tuple[str, str, str, bool]


class Pieces:
    """The node's fronts, hosts and certificates. A piece that comes again unchanged keeps its identity."""

    def __init__(self) -> None:
        self.fronts: dict[str, routes.Front] = {}
        self.hosts: dict[HostKey, routes.Host] = {}
        self.certificates: dict[str, bytes] = {}
        # How many hosts need each port of a Service.
        self.backends: Counter[ServicePort] = Counter()
        self._encoded: dict[_Key, bytes] = {}
        # The part of a session's initial list that has come. It takes effect as a whole.
        self._listed: dict[_Key, bytes] | None = None
        # Whether the session's other orders have come, and whether its master is still making its routes.
        self.is_synced = self._is_pending = False

    def __bool__(self) -> bool:
        return bool(self._encoded)

    @property
    def is_listing(self) -> bool:
        """Whether the initial list of a session has yet to end."""
        return self._listed is not None

    def start_list(self) -> None:
        """Expects the initial list of a new session."""
        self._listed = {}
        self.is_synced = False
        self._is_pending = False

    def handle(self, orders: wire.Orders) -> bool:
        """Carries out the orders about routes. Returns whether a piece has changed."""
        changed = False
        for order in orders.orders:
            if order.object.routes_pending:
                self._is_pending = not order.removed
            if not order.object.HasField("route") or (key := _key(order.object.route)) is None:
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
        """Encodes the pieces as Orders, for the next agent."""
        objects = (wire.OrderedObject(route=self._encoded[key]) for key in sorted(self._encoded))
        return wire.Orders(orders=[wire.Order(object=each) for each in objects]).SerializeToString()

    def _set(self, key: _Key, encoded: bytes | None) -> bool:
        before = self._encoded.get(key)
        if before == encoded:
            return False
        if before is not None:
            del self._encoded[key]
            self._remove(routes.Piece.FromString(before))
        if encoded is not None:
            self._encoded[key] = encoded
            self._add(routes.Piece.FromString(encoded))
        return True

    def _add(self, piece: routes.Piece) -> None:
        if piece.HasField("front"):
            self.fronts[piece.front.name] = piece.front
        elif piece.HasField("host"):
            self.hosts[host_key(piece.host)] = piece.host
            self.backends.update(service_ports(piece.host))
        else:
            self.certificates[piece.certificate.name] = piece.certificate.pem

    def _remove(self, piece: routes.Piece) -> None:
        if piece.HasField("front"):
            del self.fronts[piece.front.name]
        elif piece.HasField("host"):
            for port in service_ports(self.hosts.pop(host_key(piece.host))):
                self.backends[port] -= 1
                if not self.backends[port]:
                    del self.backends[port]
        else:
            del self.certificates[piece.certificate.name]


def _key(encoded: bytes) -> _Key | None:
    """Returns what names a piece, or None for one that this version does not know."""
    try:
        piece = routes.Piece.FromString(encoded)
    except DecodeError:
        return None
    match piece.WhichOneof("piece"):
        case "front":
            return "front", piece.front.name
        case "host":
            return "host", *host_key(piece.host)
        case "certificate":
            return "certificate", piece.certificate.name
    return None
