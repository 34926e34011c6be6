"""Sets of IP addresses as bitmaps, for the election of the nodes that announce LoadBalancer addresses.

A *block* is the 256 addresses that differ only in their last byte. LoadBalancer addresses are allocated
consecutively from a pool, so a set usually needs only a few blocks, each with one 256-bit integer.
"""

from collections.abc import Iterable, Iterator, Mapping
from typing import TypeAlias

# Maps a block's prefix (a packed address without its last byte) to a bitmap, in which bit N stands for the
# address whose last byte is N. The functions here never store an empty bitmap.
Blocks: TypeAlias = dict[bytes, int]


def blocks_of(addresses: Iterable[bytes]) -> Blocks:
    """Returns the set of these packed addresses."""
    blocks: Blocks = {}
    for address in addresses:
        add(blocks, address[:-1], 1 << address[-1])
    return blocks


def addresses_in(blocks: Mapping[bytes, int]) -> Iterator[bytes]:
    """Yields the packed addresses of a set."""
    for prefix, bits in blocks.items():
        while bits:
            last = bits.bit_length() - 1
            bits ^= 1 << last
            yield prefix + bytes([last])


def contains(blocks: Blocks, address: bytes) -> bool:
    return bool(blocks.get(address[:-1], 0) >> address[-1] & 1)


def add(blocks: Blocks, prefix: bytes, bits: int) -> None:
    """Adds the addresses in one block's bitmap to the set, in place."""
    if bits:
        blocks[prefix] = blocks.get(prefix, 0) | bits


def difference(blocks: Blocks, others: Blocks) -> Blocks:
    """Returns the addresses of `blocks` that are not in `others`."""
    return {prefix: kept for prefix, bits in blocks.items() if (kept := bits & ~others.get(prefix, 0))}


def intersection(blocks: Blocks, others: Blocks) -> Blocks:
    """Returns the addresses that are in both sets."""
    return {prefix: both for prefix, bits in blocks.items() if (both := bits & others.get(prefix, 0))}
