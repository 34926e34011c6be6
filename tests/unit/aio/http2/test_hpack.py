"""Header compression, by the examples of RFC 7541 and against another implementation."""

import hpack
import pytest
from hypothesis import given
from hypothesis import strategies as st

from orchestra.aio.http2.hpack import HpackDecoder, HpackError, TooManyFields, encode
from orchestra.aio.http2.hpack.decoder import CACHED_BLOCKS_MAX
from orchestra.aio.http2.hpack.static_table import STATIC_TABLE

Fields = tuple[tuple[bytes, bytes], ...]
GET = ((b":method", b"GET"), (b":scheme", b"http"), (b":path", b"/"), (b":authority", b"www.example.com"))
CACHED = (*GET, (b"cache-control", b"no-cache"))
CUSTOM = (
    (b":method", b"GET"),
    (b":scheme", b"https"),
    (b":path", b"/index.html"),
    (b":authority", b"www.example.com"),
    (b"custom-key", b"custom-value"),
)


def decoder() -> HpackDecoder:
    return HpackDecoder(1 << 20, 1 << 10)


@pytest.mark.parametrize(
    "blocks",
    [
        (
            "828684410f7777772e6578616d706c652e636f6d",
            "828684be58086e6f2d6361636865",
            "828785bf400a637573746f6d2d6b65790c637573746f6d2d76616c7565",
        ),
        (
            "828684418cf1e3c2e5f23a6ba0ab90f4ff",
            "828684be5886a8eb10649cbf",
            "828785bf408825a849e95ba97d7f8925a849e95bb8e8b4bf",
        ),
    ],
    ids=["RFC 7541 C.3", "RFC 7541 C.4, with Huffman's code"],
)
def test_the_examples_of_requests(blocks: tuple[str, ...]) -> None:
    reader = decoder()
    assert [reader.decode(bytes.fromhex(block)).fields for block in blocks] == [GET, CACHED, CUSTOM]


names = st.sampled_from([name for name, _ in STATIC_TABLE] + [b"a", b"grpc-status", b"x-bin"])
values = st.binary(max_size=40) | st.sampled_from([value for _, value in STATIC_TABLE])
lists = st.lists(st.lists(st.tuples(names, values), max_size=8), max_size=12)


@given(lists, st.lists(st.sampled_from([0, 64, 200, 4096]), min_size=12, max_size=12), st.booleans())
def test_decodes_what_another_encoder_writes(blocks: list[Fields], sizes: list[int], huffman: bool) -> None:
    """With its table, whose size it changes, and with strings in Huffman's code."""
    encoder, reader = hpack.Encoder(), decoder()
    for fields, size in zip(blocks, sizes, strict=False):
        encoder.header_table_size = size
        assert reader.decode(encoder.encode(fields, huffman=huffman)).fields == tuple(fields)
        assert (
            sum(len(name) + len(value) + 32 for name, value in reader._table) == reader._table_bytes <= size
        )


@given(lists)
def test_another_decoder_reads_what_this_one_writes(blocks: list[Fields]) -> None:
    other = hpack.Decoder()
    for fields in blocks:
        assert other.decode(encode(fields), raw=True) == fields
        assert decoder().decode(encode(fields)).fields == tuple(fields)


def test_every_symbol_of_huffmans_code() -> None:
    for byte in range(256):
        value = bytes((byte,)) * 5
        assert decoder().decode(hpack.Encoder().encode([(b"a", value)])).fields == ((b"a", value),)


@pytest.mark.parametrize(
    "block",
    ["80", "ff80ffffff7f", "c0", "0001", "000161", "00016105", "008101", "0084ffffffff", "3fe21f", "8220", "202020"],
    ids=[
        "§6.1 entry 0",
        "§5.1 an integer too large",
        "§2.3.3 an entry that is not there",
        "a name without its bytes",
        "no value",
        "a value without its bytes",
        "§5.2 padding that is no end of the string",
        "§5.2 the symbol that ends a string",
        "§4.2 a table larger than allowed",
        "§4.2 a new table size behind a field",
        "§4.2 more than two new table sizes",
    ],
)  # fmt: skip
def test_errors(block: str) -> None:
    with pytest.raises(HpackError):
        decoder().decode(bytes.fromhex(block))


def test_too_many_fields_are_an_error_and_too_large_ones_are_said() -> None:
    """The table still changes for the latter."""
    reader = HpackDecoder(100, 3)
    with pytest.raises(TooManyFields):
        reader.decode(b"\x82" * 4)
    assert reader.decode(b"\x40\x01a\x32" + b"x" * 50 + b"\x82").is_too_large
    assert reader.decode(b"\xbe").fields == ((b"a", b"x" * 50),)


def test_a_block_that_repeats_is_decoded_once_until_the_table_changes() -> None:
    reader = decoder()
    reader.decode(b"\x40\x01a\x01b")
    found = reader.decode(b"\xbe")
    assert found.fields == ((b"a", b"b"),)
    assert reader.cache[b"\xbe"] is found
    reader.decode(b"\x40\x01c\x01d")
    assert reader.decode(b"\xbe").fields == ((b"c", b"d"),)
    for number in range(1000):
        reader.decode(encode(((b"n", b"%d" % number),)))
    assert len(reader.cache) <= CACHED_BLOCKS_MAX
