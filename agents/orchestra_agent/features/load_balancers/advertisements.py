"""The wire format of the advertisements with which agents elect a node for each LoadBalancer address.

The elected node *holds* the address: it answers ARP and NDP for it. At a fixed interval, it broadcasts an
advertisement that lists the addresses that it holds. They are grouped in *blocks* of 256 addresses that
differ only in their last byte.
"""

import struct
from typing import Final

from orchestra_agent.features.load_balancers.blocks import Blocks
from orchestra_agent.features.load_balancers.election import Advertisement

# The EtherType of advertisements: IEEE 802's "local experimental 1".
ETHER_TYPE = 0x88B5

# The header has the magic number (which includes the version), `sender` (the agent's random id), `silence`,
# and the number of blocks. `silence` is the time since the sender's network interface last received any
# packet, in advertisement intervals. If two nodes hold one address, the one with the longer silence gives it
# up, because it was probably cut off from the network.
# Each block that follows has the length of its prefix in bytes, the prefix, and a bitmap. The bitmap is a
# big-endian number, whose bit N stands for the address whose last byte is N.
_HEADER: Final = struct.Struct("!4sQHB")
_MAGIC: Final = b"OLB1"
_BITMAP_BYTES: Final = 32
# The lengths of an IPv4 and an IPv6 address without the last byte.
_PREFIX_BYTES: Final = (3, 15)
# This many IPv6 blocks fit into 1280 bytes, the smallest MTU that IPv6 allows for a link.
_BLOCKS_MAX: Final = 26


def encode_advertisement(advertisement: Advertisement) -> list[bytes]:
    """Encodes an advertisement as payloads of up to _BLOCKS_MAX blocks. Each can be decoded by itself."""
    blocks = [
        bytes([len(prefix)]) + prefix + bits.to_bytes(_BITMAP_BYTES)
        for prefix, bits in advertisement.blocks.items()
    ]
    parts = (blocks[at : at + _BLOCKS_MAX] for at in range(0, len(blocks), _BLOCKS_MAX))
    return [
        _HEADER.pack(_MAGIC, advertisement.sender, advertisement.silence, len(part)) + b"".join(part)
        for part in parts
    ]


def decode_advertisement(payload: bytes) -> Advertisement | None:
    """Decodes an advertisement. Returns None for anything else, as other programs may use the EtherType."""
    if len(payload) < _HEADER.size or not payload.startswith(_MAGIC):
        return None
    _, sender, silence, count = _HEADER.unpack_from(payload)
    rest = payload[_HEADER.size :]
    blocks: Blocks = {}
    for _ in range(count):
        if not rest or rest[0] not in _PREFIX_BYTES:
            return None
        bitmap_start = 1 + rest[0]
        end = bitmap_start + _BITMAP_BYTES
        if len(rest) < end:
            return None
        blocks[rest[1:bitmap_start]] = int.from_bytes(rest[bitmap_start:end])
        rest = rest[end:]
    return Advertisement(sender, silence, blocks)
