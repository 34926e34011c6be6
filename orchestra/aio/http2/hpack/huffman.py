"""Decodes the Huffman-coded strings of HPACK. Source: RFC 7541 §5.2, appendix B.

HPACK uses a canonical Huffman code: symbols get their bit patterns in order of length and then of symbol
value, so the lengths alone determine the patterns. Strings are decoded four bits at a time, with a transition
table that is filled on demand.
"""

from typing import Final

from orchestra.aio.http2.hpack.integers import HpackError

# The end-of-string symbol.
_EOS: Final = 256
# The code length in bits of each symbol: the byte values 0 to 255, and then _EOS.
_LENGTHS: Final = (
    13, 23, 28, 28, 28, 28, 28, 28, 28, 24, 30, 28, 28, 30, 28, 28, 28, 28, 28, 28, 28, 28, 30, 28, 28,
    28, 28, 28, 28, 28, 28, 28, 6, 10, 10, 12, 13, 6, 8, 11, 10, 10, 8, 11, 8, 6, 6, 6, 5, 5, 5, 6, 6,
    6, 6, 6, 6, 6, 7, 8, 15, 6, 12, 10, 13, 6, 7, 7, 7, 7, 7, 7, 7, 7, 7, 7, 7, 7, 7, 7, 7, 7, 7, 7, 7,
    7, 7, 7, 8, 7, 8, 13, 19, 13, 14, 6, 15, 5, 6, 5, 6, 5, 6, 6, 6, 5, 7, 7, 6, 6, 6, 5, 6, 7, 6, 5, 5,
    6, 7, 7, 7, 7, 7, 15, 11, 14, 13, 28, 20, 22, 20, 20, 22, 22, 22, 23, 22, 23, 23, 23, 23, 23, 24,
    23, 24, 24, 22, 23, 24, 23, 23, 23, 23, 21, 22, 23, 22, 23, 23, 24, 22, 21, 20, 22, 22, 23, 23, 21,
    23, 22, 22, 24, 21, 22, 23, 23, 21, 21, 22, 21, 23, 22, 23, 23, 20, 22, 22, 22, 23, 22, 22, 23, 26,
    26, 20, 19, 22, 23, 22, 25, 26, 26, 26, 27, 27, 26, 24, 25, 19, 21, 26, 27, 27, 26, 27, 24, 21, 21,
    26, 26, 28, 27, 27, 27, 20, 24, 20, 21, 22, 21, 21, 23, 22, 22, 25, 25, 24, 24, 26, 23, 26, 27, 26,
    26, 27, 27, 27, 27, 27, 28, 27, 27, 27, 27, 27, 26, 30,
)  # fmt: skip

# The result of following four bits from a node of the tree: the new node, and the byte that was completed on
# the way, or b"". No code is shorter than five bits, so at most one byte is completed.
_Step = tuple[int, bytes]


class _Tree:
    """The binary tree of the code. Nodes are numbered, and 0 is the root."""

    def __init__(self) -> None:
        # Each node's children for the bits 0 and 1. A positive value is a node's number, a negative value is
        # a leaf, stored as `~symbol`, and 0 means that the child has not been added yet.
        self._children: list[list[int]] = [[0, 0]]
        code = previous_length = 0
        for symbol in sorted(range(_EOS + 1), key=lambda symbol: (_LENGTHS[symbol], symbol)):
            length = _LENGTHS[symbol]
            code <<= length - previous_length
            previous_length = length
            self._add(code, length, symbol)
            code += 1
        # The transition table, indexed by `node << 4 | bits`. None marks an entry that is not computed yet.
        self.steps: list[_Step | None] = [None] * (len(self._children) * 16)
        # The nodes at which a string may end: the root, and those reached by up to seven 1-bits of padding.
        self.ends = {0}
        node = 0
        for _ in range(7):
            node = self._children[node][1]
            self.ends.add(node)

    def _add(self, code: int, length: int, symbol: int) -> None:
        """Adds the leaf for a symbol whose code has `length` bits."""
        node = 0
        for shift in range(length - 1, 0, -1):
            bit = code >> shift & 1
            if not self._children[node][bit]:
                self._children.append([0, 0])
                self._children[node][bit] = len(self._children) - 1
            node = self._children[node][bit]
        self._children[node][code & 1] = ~symbol

    def step(self, node: int, bits: int) -> _Step:
        """Follows four bits from a node, and records the result in `steps`."""
        current = node
        symbol = b""
        for shift in (3, 2, 1, 0):
            current = self._children[current][bits >> shift & 1]
            if current < 0:
                if ~current == _EOS:
                    raise HpackError("a string contains the end-of-string symbol")
                symbol = bytes((~current,))
                current = 0
        step = self.steps[node << 4 | bits] = (current, symbol)
        return step


_tree: _Tree | None = None


def decode(data: bytes) -> bytes:
    """Decodes a Huffman-coded string. Raises: HpackError."""
    global _tree  # noqa: PLW0603 - built on first use
    if _tree is None:
        _tree = _Tree()
    steps = _tree.steps
    compute_step = _tree.step
    node = 0
    symbols: list[bytes] = []
    for byte in data:
        bits = byte >> 4
        node, symbol = steps[node << 4 | bits] or compute_step(node, bits)
        if symbol:
            symbols.append(symbol)
        bits = byte & 15
        node, symbol = steps[node << 4 | bits] or compute_step(node, bits)
        if symbol:
            symbols.append(symbol)
    if node not in _tree.ends:
        raise HpackError("a string that ends within a symbol")
    return b"".join(symbols)
