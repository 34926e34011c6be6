"""Unpacks the orders that all agents get, and keeps the bookmark with which a session resumes them. Pure."""

import zlib

from google.protobuf.message import DecodeError

from orchestra.pb import agent_v1_pb2 as wire


class Bookmark:
    """Says which shared objects this node has. Only masters can read it.

    Call `start_session` for each Register, and `begin` and `end` around the handling of each Orders.
    """

    def __init__(self) -> None:
        self._value = b""
        self._is_first = False

    def start_session(self) -> bytes:
        """Returns Register.bookmark."""
        self._is_first = True
        return self._value

    def begin(self, orders: wire.Orders) -> None:
        """Drops the bookmark while shared objects change, because the session may end in the middle."""
        # An older master sends no bookmarks at all.
        if self._is_first or orders.HasField("bookmark"):
            self._value = b""
            self._is_first = False

    def end(self, orders: wire.Orders) -> None:
        """Takes the bookmark of orders that have been applied."""
        if orders.HasField("bookmark"):
            self._value = orders.bookmark


class SharedOrders(Bookmark):
    """Also turns Packs into plain orders. It keeps the encoding of each slice, which the next patch needs."""

    def __init__(self) -> None:
        super().__init__()
        self._slices: dict[str, bytes] = {}

    def unpack(self, orders: wire.Orders) -> wire.Orders:
        """Does `begin`, and returns the orders with the content of each Pack in its place.

        Raises: ConnectionResetError for a Pack that does not fit. The next session then gets all objects.
        """
        if self._is_first and not orders.resumed:
            self._slices.clear()
        self.begin(orders)
        if not any(order.packed for order in orders.orders):
            return orders
        made = wire.Orders(
            sequence=orders.sequence,
            synced=orders.synced,
            resumed=orders.resumed,
            drain_delay_ms=orders.drain_delay_ms,
        )
        for order in orders.orders:
            if not (packed := order.packed):
                made.orders.append(order)
                continue
            try:
                self._add(wire.Pack.FromString(zlib.decompress(packed)), made)
            except (zlib.error, DecodeError, ValueError) as error:
                raise ConnectionResetError(f"cannot unpack the master's orders: {error}") from error
        return made

    def _add(self, pack: wire.Pack, made: wire.Orders) -> None:
        made.orders.extend(pack.orders)
        for order in pack.orders:
            if order.object.HasField("endpoint_slice"):
                metadata = order.object.endpoint_slice.metadata
                self._slices.pop(f"{metadata.namespace}/{metadata.name}", None)
        checksum = 0
        for patch in pack.slices:
            encoded = self._slices[patch.key] = _patched(self._slices.get(patch.key, b""), patch)
            checksum = zlib.crc32(encoded, checksum)
            made.orders.add().object.endpoint_slice.ParseFromString(encoded)
        if checksum != pack.checksum:
            raise ValueError("a patch does not fit this node's EndpointSlice")


def _patched(before: bytes, patch: wire.SlicePatch) -> bytes:
    added = patch.added
    steps = patch.steps[:]
    parts: list[bytes] = []
    in_added = in_before = 0
    for fresh, skipped, kept in zip(steps[::3], steps[1::3], steps[2::3], strict=True):
        in_before += skipped
        parts += added[in_added : in_added + fresh], before[in_before : in_before + kept]
        in_added += fresh
        in_before += kept
    return b"".join((*parts, added[in_added:]))
