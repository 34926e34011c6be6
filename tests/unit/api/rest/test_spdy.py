"""SPDY's frames: any cut of the bytes gives the same events, and wrong bytes give SpdyError."""

import asyncio
import contextlib
import struct
import zlib

import pytest
from hypothesis import given
from hypothesis import strategies as st

from orchestra.aio.pipes import PIPE_CHUNK_BYTES
from orchestra.api.rest.pods import spdy
from orchestra.api.rest.pods.commands import newest_size
from orchestra.api.rest.pods.spdy_connection import STREAMS_MAX, SpdyConnection, SpdyTransport


def opening(packer, stream: int, block: bytes = b"\0\0\0\1\0\0\0\4Port\0\0\0\00280") -> bytes:
    body = struct.pack(">IIH", stream, 0, 0) + packer.compress(block) + packer.flush(zlib.Z_SYNC_FLUSH)
    return struct.pack(">HHI", 0x8003, 1, len(body)) + body


def packer():
    return zlib.compressobj(zdict=spdy.DICTIONARY)


def conversation() -> bytes:
    shared = packer()
    frames = opening(shared, 1), opening(shared, 3), spdy.data_frame(3, b"hello", True)
    return b"".join((*frames, spdy.ping(1), spdy.refuse_stream(1)))


def test_the_dictionary_has_the_checksum_that_clients_send():
    assert zlib.adler32(spdy.DICTIONARY) == 0xE3C6A7C2


@pytest.mark.parametrize("size", [1, 2, 7, 1000])
def test_any_cut_gives_the_same_events(size):
    decoder, data = spdy.Decoder(), conversation()
    events = [event for at in range(0, len(data), size) for event in decoder.feed(data[at : at + size])]
    assert events[:2] == [spdy.Opened(1, {"port": "80"}, False), spdy.Opened(3, {"port": "80"}, False)]
    assert b"".join(event.data for event in events[2:-2]) == b"hello"
    assert [event.is_last for event in events[2:-2]] == [False] * (len(events) - 5) + [True]
    assert [type(event) for event in events[-2:]] == [spdy.Ping, spdy.Reset]


@pytest.mark.parametrize(
    ("data", "why"),
    [
        (opening(packer(), 1, bytes(8 << 20)), "header block has more than"),
        (opening(packer(), 1, b"\xff" * 8), "header block has more than"),
        (opening(packer(), 1, b"\0\0\0\1\0\0\0\0\0\0\1\0"), "does not end"),
        (opening(packer(), 2), "have to be odd"),
        (b"\x80\x03\0\1\0\xff\xff\xff", "control frame has more than"),
        (b"\x80\x02\0\1\0\0\0\0", "not of SPDY/3"),
    ],
    ids=["bomb", "count", "length", "even", "huge", "version"],
)
def test_wrong_frames_are_refused(data, why):
    with pytest.raises(spdy.SpdyError, match=why):
        list(spdy.Decoder().feed(data))


@given(st.lists(st.tuples(st.integers(0, 200), st.integers(0, 255)), max_size=4), st.binary(max_size=40))
def test_damaged_bytes_raise_nothing_but_spdy_error(changes, block):
    data = bytearray(conversation())
    for at, byte in changes:
        data[at % len(data)] = byte
    for each in (bytes(data), opening(packer(), 1, block)):
        with contextlib.suppress(spdy.SpdyError):
            events = list(spdy.Decoder().feed(each))
            assert sum(len(event.data) for event in events if isinstance(event, spdy.Data)) < len(each)


async def test_a_link_bounds_its_streams_and_stops_reading_for_a_full_one():
    shared, channels, sent = packer(), [], []
    incoming = [b"".join(opening(shared, 2 * number + 1) for number in range(STREAMS_MAX + 1))]
    incoming += [spdy.data_frame(1, bytes(PIPE_CHUNK_BYTES), False)] * 3

    async def read():
        return incoming.pop(0) if incoming else b""

    async def write(data):
        sent.append(data)

    link = SpdyConnection(SpdyTransport(read, write, read), lambda channel, _: not channels.append(channel))
    listening = asyncio.create_task(link.listen())
    await asyncio.sleep(6)
    assert (len(channels), len(incoming)) == (STREAMS_MAX, 2)
    assert sent[-2:] == [spdy.refuse_stream(2 * STREAMS_MAX + 1), spdy.ping(2)]
    link.forget(channels[0])
    await listening


def test_the_newest_size_counts():
    size, rest = newest_size(b'{"Width":1,"Height":2}\n{"width":80,"height":24}\n{"Wi')
    assert (size.columns, size.rows, rest) == (80, 24, b'\n{"Wi')


@given(
    st.lists(
        st.sampled_from([b"{", b"}", b"[", b'"Width":', b'"Height":', b",", b"1e99", b"9" * 20, b"\xff"])
    )
)
def test_any_bytes_may_stand_for_a_size(parts):
    assert len(newest_size(b"".join(parts))[1]) <= 256
