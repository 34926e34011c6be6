"""Encodes and decodes the election's advertisements as payloads of Ethernet frames. Pure."""

import struct
from typing import Final

from orchestra_agent.network.load_balancer.blocks import Blocks
from orchestra_agent.network.load_balancer.election import Advertisement

# The EtherType of advertisements: IEEE 802's "local experimental 1".
ADVERTISEMENT = 0x88B5

# An advertisement's header has the magic (with the version), the sender, the silence and the number of
# blocks. Each block that follows has the length of its prefix, the prefix and the bitmap.
_HEADER: Final = struct.Struct("!4sQHB")
_MAGIC: Final = b"OLB1"
_BITMAP_BYTES: Final = 32
# So many blocks of IPv6 fit into an MTU of 1280.
_BLOCKS_MAX: Final = 26


def encode_advertisement(advertisement: Advertisement) -> list[bytes]:
    """Encodes an advertisement as one payload for every 26 blocks. Each is a complete advertisement."""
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
        if not rest or rest[0] not in (3, 15) or len(rest) < (end := 1 + rest[0] + _BITMAP_BYTES):
            return None
        blocks[rest[1 : end - _BITMAP_BYTES]] = int.from_bytes(rest[end - _BITMAP_BYTES : end])
        rest = rest[end:]
    return Advertisement(sender, silence, blocks)
