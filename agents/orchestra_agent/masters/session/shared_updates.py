"""Decodes the updates that are the same for all agents, and lets an agent resume them after a reconnect.

The shared objects are Services, EndpointSlices, and the nodes' IPs and pod CIDRs. The master encodes their
changes once for all agents, as a compressed `Pack` in which each EndpointSlice is a binary patch. It adds a
bookmark, an opaque value that identifies the resulting state. An agent presents its last bookmark when it
reconnects, and then receives only what has changed since.
"""

import zlib

from google.protobuf.message import DecodeError

from orchestra.pb import agent_v1_pb2 as wire


class Bookmark:
    """Keeps the bookmark that identifies which versions of the shared objects this node has.

    Call `start_session` for each new stream, and `begin` and `end` around applying each batch of updates.
    """

    def __init__(self) -> None:
        self._value = b""

    def start_session(self) -> bytes:
        """Returns the bookmark to send in the session's Register message, or b"" if there is none."""
        return self._value

    def begin(self, orders: wire.Orders) -> None:
        """Clears the stored bookmark if the batch that is about to be applied has a new one.

        If the session ends with the batch half applied, the node's objects match neither the old bookmark nor
        the new one.
        """
        if orders.HasField("bookmark"):
            self._value = b""

    def end(self, orders: wire.Orders) -> None:
        """Stores the bookmark of a batch that has been applied completely."""
        if orders.HasField("bookmark"):
            self._value = orders.bookmark


class SharedUpdateDecoder(Bookmark):
    """Keeps the bookmark, and also expands each Pack into ordinary updates."""

    def __init__(self) -> None:
        super().__init__()
        # By NAMESPACE/NAME: the last encoding of each EndpointSlice, to which its next patch applies.
        self._slices: dict[str, bytes] = {}
        # Whether the next batch is the first of its session.
        self._is_first = False

    def start_session(self) -> bytes:
        self._is_first = True
        return super().start_session()

    def unpack(self, orders: wire.Orders) -> wire.Orders:
        """Calls `begin`, and returns the batch with each Pack replaced by the updates that it contains.

        Raises: ConnectionResetError if a Pack is damaged or a patch does not apply. That ends the session,
        and the next session receives all objects.
        """
        # `resumed` means that the master has accepted the bookmark, and sends only the changes since then.
        if self._is_first and not orders.resumed:
            self._slices.clear()
        self._is_first = False
        self.begin(orders)
        if not any(order.packed for order in orders.orders):
            return orders
        # Copy the batch's other fields, which only the caller interprets.
        expanded = wire.Orders(
            sequence=orders.sequence,
            synced=orders.synced,
            resumed=orders.resumed,
            drain_delay_ms=orders.drain_delay_ms,
        )
        for order in orders.orders:
            if not (packed := order.packed):
                expanded.orders.append(order)
                continue
            try:
                self._add(wire.Pack.FromString(zlib.decompress(packed)), expanded)
            except (zlib.error, DecodeError, ValueError) as error:
                raise ConnectionResetError(f"cannot unpack the master's updates: {error}") from error
        return expanded

    def _add(self, pack: wire.Pack, expanded: wire.Orders) -> None:
        expanded.orders.extend(pack.orders)
        # An EndpointSlice is in `pack.orders` only if it was deleted. A changed one is in `pack.slices`.
        for order in pack.orders:
            if order.object.HasField("endpoint_slice"):
                metadata = order.object.endpoint_slice.metadata
                self._slices.pop(f"{metadata.namespace}/{metadata.name}", None)
        # `pack.checksum` is the CRC-32 of the encodings that all its patches should produce, in order.
        checksum = 0
        for patch in pack.slices:
            encoded = self._slices[patch.key] = _apply_patch(self._slices.get(patch.key, b""), patch)
            checksum = zlib.crc32(encoded, checksum)
            expanded.orders.add().object.endpoint_slice.ParseFromString(encoded)
        if checksum != pack.checksum:
            raise ValueError("a patch does not fit this node's EndpointSlice")


def _apply_patch(before: bytes, patch: wire.SlicePatch) -> bytes:
    """Applies a patch to the previous encoding of an EndpointSlice.

    `patch.steps` is a list of integers. Each group of three says how many bytes to copy from `patch.added`,
    how many to skip in `before`, and how many to copy from `before`. The rest of `patch.added` follows.
    """
    added = patch.added
    steps = patch.steps[:]
    parts: list[bytes] = []
    in_added = in_before = 0
    for added_bytes, skipped_bytes, kept_bytes in zip(steps[::3], steps[1::3], steps[2::3], strict=True):
        in_before += skipped_bytes
        parts += added[in_added : in_added + added_bytes], before[in_before : in_before + kept_bytes]
        in_added += added_bytes
        in_before += kept_bytes
    return b"".join((*parts, added[in_added:]))
