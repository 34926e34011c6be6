"""Represents sets of IP addresses as bitmaps. Pure.

A block is the 256 addresses that differ only in their last byte. A pool's addresses lie side by side, so a
whole block costs as little to send and to compare as one address.
"""

from collections.abc import Iterable, Iterator, Mapping
from typing import TypeAlias

# Maps a block's prefix (a packed address without its last byte) to a bit for each value of that byte.
Blocks: TypeAlias = dict[bytes, int]


def blocks_of(addresses: Iterable[bytes]) -> Blocks:
    """The set of these packed addresses."""
    found: Blocks = {}
    for address in addresses:
        add(found, address[:-1], 1 << address[-1])
    return found


def addresses_in(blocks: Mapping[bytes, int]) -> Iterator[bytes]:
    """The packed addresses of a set."""
    for prefix, bits in blocks.items():
        while bits:
            last = bits.bit_length() - 1
            bits ^= 1 << last
            yield prefix + bytes([last])


def contains(blocks: Blocks, address: bytes) -> bool:
    """Whether a packed address is in the set."""
    return bool(blocks.get(address[:-1], 0) >> address[-1] & 1)


def add(blocks: Blocks, prefix: bytes, bits: int) -> None:
    """Adds addresses of one block."""
    if bits:
        blocks[prefix] = blocks.get(prefix, 0) | bits


def without(blocks: Blocks, others: Blocks) -> Blocks:
    """Returns the addresses of `blocks` that are not in `others`."""
    return {prefix: left for prefix, bits in blocks.items() if (left := bits & ~others.get(prefix, 0))}


def common(blocks: Blocks, others: Blocks) -> Blocks:
    """Returns the addresses that are in both sets."""
    return {prefix: both for prefix, bits in blocks.items() if (both := bits & others.get(prefix, 0))}
