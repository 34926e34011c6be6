"""Chunks of the orders that every agent is sent. Each is encoded once, and all agents share the bytes.

An agent of 0.4.0 or older gets plain orders. Any other gets compressed Packs, in which objects have only the
fields that agents read, and a changed EndpointSlice is a patch of its last state.
"""

import zlib
from collections.abc import Iterator, Sequence
from typing import Final, NamedTuple

from orchestra.aio.time_slicing import yield_if_due
from orchestra.base.records import dataclass
from orchestra.base.varint import read_varint
from orchestra.control.controllers.network.plans.endpoint_slices import SERVICE_NAME_LABEL
from orchestra.objects.workloads.scale_to_zero import WAKES
from orchestra.pb import agent_v1_pb2 as agent
from orchestra.pb import discovery

# A Pack ends with the object that reaches this size. An agent unpacks it in one step.
PACK_BYTES: Final = 128 * 1024
# The encoding gives way after this many bytes of plain orders.
_STEP_BYTES: Final = 8192
_LAST_APPLIED: Final = "kubectl.kubernetes.io/last-applied-configuration"


class Mark(NamedTuple):
    """A sealed state of the shared objects."""

    # Counts the seals of one table.
    number: int
    # The state has every change up to this revision of the store, and maybe later ones.
    revision: int
    digest: int
    # The state has every withdrawal of an endpoint up to this version of Drains.
    version: int


@dataclass(slots=True)
class Entry:
    """One state of a shared object, or its removal."""

    # An encoded entry of Orders.orders.
    order: bytes
    # The change has happened at this revision of the store, or before it.
    revision: int
    is_removal: bool = False
    # The table sets it.
    digest: int = 0


class Chunk:
    """Changes that lead to a mark, each as the state that agents have, if that is known, and the new one."""

    def __init__(self, mark: Mark, changes: Sequence[tuple[Entry | None, Entry]]) -> None:
        self.mark = mark
        self.plain = [new.order for _, new in changes]
        self._packs: list[bytes] = []
        self._steps = self._pack(changes)
        self._is_packed = False

    async def packed(self) -> list[bytes]:
        """Returns the Packs as entries of Orders.orders. All callers take turns at encoding them."""
        for _ in self._steps:
            await yield_if_due()
        if not self._is_packed:
            raise RuntimeError("an earlier attempt to encode these orders has failed")
        return self._packs

    def _pack(self, changes: Sequence[tuple[Entry | None, Entry]]) -> Iterator[None]:
        """Fills `_packs`, and yields between small steps."""
        position = work = 0
        while position < len(changes):
            compressor = zlib.compressobj()
            parts = []
            size = 0
            checksum = 0
            while position < len(changes) and size < PACK_BYTES:
                if work >= _STEP_BYTES:
                    work = 0
                    yield
                old, new = changes[position]
                position += 1
                work += len(new.order)
                # The concatenation of encoded messages is their union.
                part, encoded_slice = _part(old, new)
                parts.append(compressor.compress(part))
                size += len(encoded_slice or part)
                checksum = zlib.crc32(encoded_slice, checksum)
            parts.append(compressor.compress(agent.Pack(checksum=checksum).SerializeToString()))
            packed = agent.Order(packed=b"".join((*parts, compressor.flush())))
            self._packs.append(agent.Orders(orders=[packed]).SerializeToString())
        self._is_packed = True


def _part(old: Entry | None, new: Entry) -> tuple[bytes, bytes]:
    """Returns an encoded Pack with one change and, if that is a patch, the slice that results from it."""
    # Pack.orders has the field number of Orders.orders.
    if new.is_removal:
        return new.order, b""
    pack = agent.Pack.FromString(new.order)
    obj = pack.orders[0].object
    if obj.HasField("service"):
        obj.service.metadata.ClearField("managedFields")
        obj.service.metadata.annotations.pop(_LAST_APPLIED, None)
        return pack.SerializeToString(), b""
    if not obj.HasField("endpoint_slice"):
        return new.order, b""
    metadata = obj.endpoint_slice.metadata
    patch = agent.SlicePatch(key=f"{metadata.namespace}/{metadata.name}")
    after = _slim(obj.endpoint_slice)
    if old is None:
        patch.added = after
    else:
        before = _slim(agent.Pack.FromString(old.order).orders[0].object.endpoint_slice)
        patch.steps[:], patch.added = _difference(before, after)
    return agent.Pack(slices=[patch]).SerializeToString(), after


def _slim(found: discovery.EndpointSlice) -> bytes:
    """Reduces a slice, in place, to what agents read, and returns its encoding."""
    full = found.metadata
    kept = type(full)(namespace=full.namespace, name=full.name)
    if SERVICE_NAME_LABEL in full.labels:
        kept.labels[SERVICE_NAME_LABEL] = full.labels[SERVICE_NAME_LABEL]
    if WAKES in full.annotations:
        kept.annotations[WAKES] = full.annotations[WAKES]
    full.CopyFrom(kept)
    for endpoint in found.endpoints:
        endpoint.ClearField("targetRef")
    encoded: bytes = found.SerializeToString(deterministic=True)
    return encoded


def _fields(encoded: bytes) -> Iterator[tuple[int, bytes]]:
    """Yields each field of a slice with its offset. All of them have a tag of one byte, and a length."""
    start = 0
    while start < len(encoded):
        length, content = read_varint(encoded, start + 1)
        yield start, encoded[start : content + length]
        start = content + length


def _difference(before: bytes, after: bytes) -> tuple[list[int], bytes]:
    """Returns SlicePatch.steps and SlicePatch.added."""
    offsets = {field: offset for offset, field in _fields(before)}
    steps: list[int] = []
    added: list[bytes] = []
    # The bytes that were added since the last step, and where that step has ended in `before`.
    fresh = end = 0
    for _, field in _fields(after):
        offset = offsets.get(field)
        if offset is None:
            added.append(field)
            fresh += len(field)
            continue
        if fresh or offset != end or not steps:
            steps += fresh, offset - end, 0
        steps[-1] += len(field)
        fresh = 0
        end = offset + len(field)
    return steps, b"".join(added)
