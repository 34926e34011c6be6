"""Encodes changes of the objects that every node's agent gets, such as Services and EndpointSlices.

A chunk is encoded once, and all agents are sent the same bytes. Here, an update is an encoded `Orders` with a
single `Order`.

Agents get `Pack` messages, compressed with zlib. In a Pack, objects have only the fields that agents read,
and a changed EndpointSlice is a binary patch of its previous state. A Pack's `checksum` covers the
EndpointSlices that result from its patches.
"""

import zlib
from collections.abc import Iterator, Sequence
from dataclasses import dataclass
from typing import Final, NamedTuple

from orchestra.aio.time_slicing import yield_if_due
from orchestra.base.varint import read_varint
from orchestra.control.controllers.network.plans.endpoint_slices import (
    HEADLESS_LABEL,
    MANAGED_BY,
    MANAGED_BY_LABEL,
    SERVICE_NAME_LABEL,
)
from orchestra.objects.network.endpoint_weights import ENDPOINT_WEIGHT
from orchestra.objects.workloads.scale_to_zero import WAKES
from orchestra.pb import agent_v1_pb2 as agent
from orchestra.pb import discovery

# Change this whenever Packs get other fields of an object. It is part of all hashes in a bookmark, so an
# agent whose last leader had another format gets all objects again, instead of patches that do not fit.
PACK_FORMAT: Final = b"3"
# A new Pack is begun once the current one has reached this size, before compression. The size is limited
# because an agent unpacks a whole Pack without yielding to its event loop.
PACK_BYTES: Final = 128 * 1024
# The encoder may yield to the event loop after this many bytes of plain updates.
_YIELD_AFTER_BYTES: Final = 8192
_LAST_APPLIED: Final = "kubectl.kubernetes.io/last-applied-configuration"


class TablePosition(NamedTuple):
    """Identifies the state of all shared objects after one seal of the table."""

    # How many times the table has been sealed. Each master's table has its own count.
    number: int
    # The state includes every change up to this revision of the store, and possibly later changes.
    revision: int
    # The XOR of all objects' `SharedEntry.digest`. Two masters compute the same value for the same objects.
    digest: int
    # A counter, as of this seal, that rises whenever a pod stops being a ready endpoint of a Service. If it
    # rose to N for a pod that is being deleted, the pod may be stopped once all agents have acknowledged a
    # position with at least N. No node routes new connections to the pod then.
    drain_version: int


@dataclass(slots=True)
class SharedEntry:
    """One state of a shared object, or its removal."""

    # An encoded `Orders` whose only `Order` has this state or removal.
    update: bytes
    # The change has happened at this revision of the store, or before it. A reconnecting agent gets only the
    # entries that are newer than the last revision it has seen. Some entries, such as the cluster's network
    # settings, have no resourceVersion. They get the huge number `shared_table.ALWAYS_NEW`, and so are sent
    # at every reconnection.
    revision: int
    is_removal: bool = False
    # The hash of `update`, which the table sets. It stays 0 for a removal, and if `revision` is ALWAYS_NEW.
    digest: int = 0


class Chunk:
    """The changes that bring an agent to a position of the table.

    Each change is a pair: the object's previous state, and its new state. The previous state is None if the
    object is new, or if the chunk is for newly connected agents, which may not have that state. The object is
    then sent whole, and not as a patch.
    """

    def __init__(
        self, position: TablePosition, changes: Sequence[tuple[SharedEntry | None, SharedEntry]]
    ) -> None:
        self.position = position
        self._packs: list[bytes] = []
        self._packing = self._pack(changes)
        self._is_packed = False

    async def packed(self) -> list[bytes]:
        """Returns an encoded `Orders` for each Pack. Concurrent callers share the work of encoding."""
        for _ in self._packing:
            await yield_if_due()
        if not self._is_packed:
            raise RuntimeError("an earlier attempt to encode these orders has failed")
        return self._packs

    def _pack(self, changes: Sequence[tuple[SharedEntry | None, SharedEntry]]) -> Iterator[None]:
        """Fills `_packs`. It is a generator that yields after each small amount of work."""
        index = 0
        bytes_since_yield = 0
        while index < len(changes):
            compressor = zlib.compressobj()
            parts = []
            size = 0
            checksum = 0
            while index < len(changes) and size < PACK_BYTES:
                if bytes_since_yield >= _YIELD_AFTER_BYTES:
                    bytes_since_yield = 0
                    yield
                old, new = changes[index]
                index += 1
                bytes_since_yield += len(new.update)
                part, encoded_slice = _encode_change(old, new)
                # Each part is an encoded Pack. Protobuf decodes their concatenation as one merged Pack.
                parts.append(compressor.compress(part))
                size += len(encoded_slice or part)
                checksum = zlib.crc32(encoded_slice, checksum)
            parts.append(compressor.compress(agent.Pack(checksum=checksum).SerializeToString()))
            packed = agent.Order(packed=b"".join((*parts, compressor.flush())))
            self._packs.append(agent.Orders(orders=[packed]).SerializeToString())
        self._is_packed = True


def _encode_change(old: SharedEntry | None, new: SharedEntry) -> tuple[bytes, bytes]:
    """Returns an encoded Pack with one change, and the encoded EndpointSlice that results from it.

    The second value is b"" for a removal, and for other kinds of object.
    """
    # An update is also a valid Pack, because Pack.orders has the same field number as Orders.orders.
    if new.is_removal:
        return new.update, b""
    pack = agent.Pack.FromString(new.update)
    obj = pack.orders[0].object
    if obj.HasField("service"):
        obj.service.metadata.ClearField("managedFields")
        obj.service.metadata.annotations.pop(_LAST_APPLIED, None)
        return pack.SerializeToString(), b""
    if not obj.HasField("endpoint_slice"):
        return new.update, b""
    metadata = obj.endpoint_slice.metadata
    patch = agent.SlicePatch(key=f"{metadata.namespace}/{metadata.name}")
    after = _reduce_and_encode(obj.endpoint_slice)
    if old is None:
        patch.added = after
    else:
        before = _reduce_and_encode(agent.Pack.FromString(old.update).orders[0].object.endpoint_slice)
        patch.steps[:], patch.added = _difference(before, after)
    return agent.Pack(slices=[patch]).SerializeToString(), after


def _reduce_and_encode(endpoint_slice: discovery.EndpointSlice) -> bytes:
    """Reduces an EndpointSlice, in place, to the fields that agents read, and returns its encoding.

    Any change of the result needs a new PACK_FORMAT.
    """
    metadata = endpoint_slice.metadata
    reduced = type(metadata)(namespace=metadata.namespace, name=metadata.name)
    if SERVICE_NAME_LABEL in metadata.labels:
        reduced.labels[SERVICE_NAME_LABEL] = metadata.labels[SERVICE_NAME_LABEL]
    # Agents need to know which slices do not list a selector's pods. Few do not, so only these get the label.
    if metadata.labels.get(MANAGED_BY_LABEL) != MANAGED_BY:
        reduced.labels[MANAGED_BY_LABEL] = metadata.labels.get(MANAGED_BY_LABEL, "")
        # On the controller's slices, this label only repeats what the Service says.
        if HEADLESS_LABEL in metadata.labels:
            reduced.labels[HEADLESS_LABEL] = ""
    # Agents need WAKES to hold connections to a Service that was scaled to zero, and ENDPOINT_WEIGHT for the
    # endpoints of a UDPRoute's backend.
    for name in (WAKES, ENDPOINT_WEIGHT):
        if name in metadata.annotations:
            reduced.annotations[name] = metadata.annotations[name]
    metadata.CopyFrom(reduced)
    for endpoint in endpoint_slice.endpoints:
        endpoint.ClearField("targetRef")
    encoded: bytes = endpoint_slice.SerializeToString(deterministic=True)
    return encoded


def _fields(encoded: bytes) -> Iterator[tuple[int, bytes]]:
    """Yields the offset and the bytes of each top-level field of an encoded EndpointSlice.

    All these fields are length-delimited, and have a tag of one byte.
    """
    start = 0
    while start < len(encoded):
        length, content_start = read_varint(encoded, start + 1)
        yield start, encoded[start : content_start + length]
        start = content_start + length


def _difference(before: bytes, after: bytes) -> tuple[list[int], bytes]:
    """Returns `SlicePatch.steps` and `SlicePatch.added` for the patch that turns `before` into `after`.

    A step is three numbers: how many bytes to take from `added`, how many bytes of `before` to skip (negative
    to go back), and how many bytes of `before` to copy then. The rest of `added` follows the last step.
    """
    offsets = {field: offset for offset, field in _fields(before)}
    steps: list[int] = []
    added: list[bytes] = []
    # How many bytes were added since the last step.
    added_bytes = 0
    # The offset in `before` at which the last step has stopped copying.
    end = 0
    for _, field in _fields(after):
        offset = offsets.get(field)
        if offset is None:
            added.append(field)
            added_bytes += len(field)
            continue
        if added_bytes or offset != end or not steps:
            steps += added_bytes, offset - end, 0
        steps[-1] += len(field)
        added_bytes = 0
        end = offset + len(field)
    return steps, b"".join(added)
