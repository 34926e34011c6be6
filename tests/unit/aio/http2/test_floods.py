"""What strangers have sent to bring down HTTP/2 servers. Each flood ends with a code, and costs little until then.

Named after the first report of its kind.
"""

import tracemalloc
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from itertools import count, repeat

import pytest

from orchestra.aio.http2 import frames
from orchestra.aio.http2.connection import Http2Connection
from orchestra.aio.http2.errors import ErrorCode
from orchestra.aio.http2.hpack import encode
from orchestra.aio.http2.limits import Http2Limits, MemoryBudget
from tests.unit.aio.http2.wire import (
    ACK,
    END,
    END_HEADERS,
    NOW,
    OK,
    PADDED,
    POST,
    REQUEST,
    RESPONSE,
    begun,
    data,
    ending,
    frame,
    headers,
    ping,
    reset,
    sent,
    server,
    settings,
    window,
)

CALM = ErrorCode.ENHANCE_YOUR_CALM
MB = 1 << 20
# The rules of the defaults with less work for the tests.
LIMITS = Http2Limits(overhead_burst=20_000, paused_output_bytes_max=1 << 18, streams_max=400)
WHOLE = END | END_HEADERS
PRIORITY = frame(frames.PRIORITY, 0, 1, bytes(3) + b"\x05\x10")
NO_REQUEST = encode(POST[:1])
EMPTY_FIELDS = encode((*POST, *((b"", b"") for _ in range(100))))


@contextmanager
def measured() -> Iterator[Callable[[], int]]:
    """Yields what tells, afterwards, the most memory that was used."""
    peak = 0
    tracemalloc.start()
    try:
        yield lambda: peak
        peak = tracemalloc.get_traced_memory()[1]
    finally:
        tracemalloc.stop()


def odd() -> Iterator[int]:
    """The streams that a client has not begun yet."""
    return count(2 * LIMITS.streams_max + 1, 2)


# What repeats, and how much idle work it is.
FLOODS: dict[str, tuple[Iterator[bytes], int]] = {
    "CVE-2019-9512 pings": (repeat(ping()), 1),
    "CVE-2019-9513 priorities": (repeat(PRIORITY), 1),
    "CVE-2019-9514 requests that have to be reset": ((headers(id, NO_REQUEST) for id in odd()), 10),
    "CVE-2019-9515 settings": (repeat(settings((3, 100))), 2),
    "CVE-2019-9515 a window that changes for all streams": ((settings((4, size)) for size in count(1)), 50),
    "CVE-2019-9515 answers to settings": (repeat(frame(frames.SETTINGS, ACK, 0)), 1),
    "CVE-2019-9516 empty header fields": ((headers(id, EMPTY_FIELDS) for id in odd()), 10),
    "CVE-2019-9518 empty data": (repeat(data(1)), 1),
    "CVE-2019-9518 padding only": (repeat(data(1, b"\x01x", PADDED)), 1),
    "CVE-2023-44487 streams that are reset at once": ((headers(id) + reset(id) for id in odd()), 10),
    "CVE-2025-8671 streams that have to be reset, for a window of 0": (
        (headers(id, flags=WHOLE) + window(id, 0) for id in odd()),
        10,
    ),
    "CVE-2025-8671 for a window too large": (
        (headers(id, flags=WHOLE) + window(id, (1 << 31) - 1) for id in odd()),
        10,
    ),
    "CVE-2025-8671 for data behind the end": (
        (headers(id, flags=WHOLE) + data(id, b"x") for id in odd()),
        10,
    ),
    "CVE-2025-8671 for a priority of another size": (
        (headers(id) + frame(frames.PRIORITY, 0, id, b"x") for id in odd()),
        10,
    ),
    "unknown frames": (repeat(frame(0x42, 0, 0)), 1),
    "windows opened by a byte": (repeat(window(0, 1)), 1),
    "resets of a closed stream": (repeat(reset(2 * LIMITS.streams_max - 1)), 1),
}


@pytest.mark.parametrize(("flood", "work"), FLOODS.values(), ids=FLOODS.keys())
def test_a_flood_ends(flood: Iterator[bytes], work: int) -> None:
    connection = server(**LIMITS._asdict())
    # All streams but one are open.
    last = 2 * LIMITS.streams_max - 1
    connection.receive(b"".join(headers(id) for id in range(1, last + 1, 2)) + reset(last), NOW)
    taken = 0
    with measured() as memory_used:
        while connection.failure is None:
            taken += 1
            assert taken <= LIMITS.overhead_burst // work
            connection.receive(next(flood), NOW)
            connection.sender.take_output()
    assert connection.failure.code is CALM
    assert memory_used() < MB


@pytest.mark.parametrize("flood", [repeat(ping()), (headers(id, NO_REQUEST) for id in odd())])
def test_answers_that_nobody_reads_end_the_connection(flood: Iterator[bytes]) -> None:
    """CVE-2019-9512, CVE-2019-9514: a socket that is not read makes the server queue its answers."""
    connection = server(**LIMITS._replace(paused_output_bytes_max=10_000)._asdict())
    connection.sender.pause()
    answered = 0
    while connection.failure is None:
        connection.receive(next(flood), NOW)
        answered += len(connection.sender.take_output())
    assert connection.failure.code is CALM
    assert answered < 10_100


def test_time_forgives() -> None:
    """The limit is one of frames a second, not one for the life of a connection."""
    connection = server(**LIMITS._asdict())
    pings = ping() * (LIMITS.overhead_burst // 2)
    assert [ending(connection, pings, NOW + second) for second in range(9)] == [None] * 9


# Header blocks.


@pytest.mark.parametrize(("size", "taken_max"), [(0, LIMITS.continuations_max), (16_384, 16)])
def test_a_header_block_without_end_ends_the_connection(size: int, taken_max: int) -> None:
    """CVE-2024-27316, CVE-2023-45288: CONTINUATION frames without END_HEADERS."""
    connection = server()
    connection.receive(headers(1, flags=END), NOW)
    taken = 0
    while connection.failure is None:
        connection.receive(frame(frames.CONTINUATION, 0, 1, bytes(size)), NOW)
        taken += 1
        assert taken <= taken_max
    assert connection.failure.code is CALM


def indexed(value: bytes) -> bytes:
    """A field that enters the table; \\xbe repeats it."""
    return b"\x40" + encode(((b"a", value),))[1:]


def test_a_byte_that_stands_for_a_field_cannot_repeat_without_end() -> None:
    """CVE-2016-6581, HPACK bomb."""
    connection = server()
    bomb = headers(1, REQUEST + indexed(b"x" * 4000) + b"\xbe" * 10_000)
    assert ending(connection, bomb) == ("connection", CALM)


@pytest.mark.parametrize("size", [1000, pytest.param(0, marks=pytest.mark.exhaustive)])
def test_header_fields_that_a_shut_window_keeps_count_as_memory(size: int) -> None:
    """CVE-2026-49975, HTTP/2 bomb: as many fields as are allowed, in thousands of calls that cannot end."""
    memory = MemoryBudget(4 * MB)
    connection = Http2Connection(client=False, memory=memory)
    connection.receive(frames.PREFACE + settings((frames.INITIAL_WINDOW_SIZE, 0)), NOW)
    connection.receive(headers(1, REQUEST + indexed(b"x" * size)), NOW)
    repeated = b"\xbe" * min(LIMITS.header_fields_max - 10, LIMITS.header_list_bytes_max // (size + 100))
    with measured() as memory_used:
        for id in range(3, 1000, 2):
            # Something of its own makes each block another one.
            connection.receive(headers(id, REQUEST + encode(((b"n", b"%d" % id),)) + repeated), NOW)
            connection.sender.take_output()
    assert len(connection.streams) < 150
    assert memory_used() < 4 * MB


def test_blocks_that_differ_are_not_all_remembered() -> None:
    """CVE-2022-41717: a cache that strangers fill."""
    connection = server(streams_max=1)
    with measured() as memory_used:
        for id in range(1, 4000, 2):
            connection.receive(headers(id, REQUEST + encode(((b"n", b"%d" % id),))), NOW)
            connection.sender.take_output()
    assert memory_used() < MB // 2


# Peers that read slowly.


def answer(connection: Http2Connection, id: int, size: int) -> None:
    stream = connection.streams.get(id)
    if stream is not None:
        connection.sender.send_headers(stream, RESPONSE)
        connection.sender.send_data(stream, bytes(size))
        connection.sender.send_headers(stream, OK, end=True)


def test_windows_that_open_by_a_byte_end_the_connection() -> None:
    """CVE-2019-9511, data dribble: large responses in tiny frames."""
    connection = server((frames.INITIAL_WINDOW_SIZE, 0), **LIMITS._asdict())
    ids = range(1, 200, 2)
    connection.receive(b"".join(headers(id, flags=WHOLE) for id in ids), NOW)
    for id in ids:
        answer(connection, id, 100_000)
    taken = 0
    while connection.failure is None:
        connection.receive(b"".join(window(id, 1) for id in ids), NOW)
        connection.sender.take_output()
        taken += 100
        assert taken <= LIMITS.overhead_burst
    assert connection.failure.code is CALM


def test_responses_that_nobody_takes_are_given_up() -> None:
    """CVE-2019-9517: wide HTTP/2 windows, and a socket that is not read."""
    memory = MemoryBudget(10 * MB)
    connection = Http2Connection(client=False, memory=memory)
    open_window = settings((frames.INITIAL_WINDOW_SIZE, (1 << 31) - 1)) + window(0, (1 << 31) - 65_536)
    connection.receive(frames.PREFACE + open_window, NOW)
    connection.sender.pause()
    refused = 0
    for id in range(1, 400, 2):
        connection.receive(headers(id, flags=WHOLE), NOW)
        answer(connection, id, MB)
        refused += len(sent(connection, frames.RST_STREAM))
    assert memory.held_bytes < 12 * MB
    assert refused > 180


def test_one_turn_hands_the_socket_little() -> None:
    """It can say that it takes no more only after it has got something."""
    connection = server((frames.INITIAL_WINDOW_SIZE, (1 << 31) - 1), flush_bytes=100_000)
    connection.receive(window(0, (1 << 31) - 65_536), NOW)
    for id in range(1, 200, 2):
        begun(connection, id, data(id, flags=END))
        answer(connection, id, 15_000)
    assert len(connection.sender.take_output()) < 130_000
    connection.sender.pause()
    assert connection.sender.take_output() == b""
    connection.sender.resume()
    assert len(sent(connection, frames.DATA)) > 80


def test_who_holds_much_is_not_noticed_by_who_holds_little() -> None:
    """Slow uploads of one caller fill the memory that all share."""
    memory = MemoryBudget(10 * MB)
    greedy, modest = (Http2Connection(client=False, memory=memory) for _ in range(2))
    for connection in (greedy, modest):
        connection.receive(frames.PREFACE + settings(), NOW)
    allowed = [greedy.sender.set_reader_bytes(begun(greedy, id), MB) for id in range(1, 40, 2)]
    assert allowed == [True] * 10 + [False] * 10
    assert [modest.sender.set_reader_bytes(begun(modest, id), MB) for id in (1, 3)] == [True, True]
    greedy.sender.discard()
    assert memory.held_bytes == 2 * MB


def test_streams_that_no_request_finishes_have_a_number() -> None:
    connection = server(**LIMITS._asdict())
    requests = b"".join(headers(id) for id in range(1, 1000, 2))
    assert ending(connection, requests) == ("stream", ErrorCode.REFUSED_STREAM)
    assert len(connection.streams) == LIMITS.streams_max


# Peers that write slowly.

BEGINNINGS = {
    "nothing": b"",
    "half a preface": frames.PREFACE[:10],
    "a preface": frames.PREFACE,
    "half a frame": frames.PREFACE + settings() + ping()[:12],
    "half a header block": frames.PREFACE + settings() + headers(1, flags=0),
}


@pytest.mark.parametrize("beginning", BEGINNINGS.values(), ids=BEGINNINGS.keys())
def test_what_does_not_go_on_ends_the_connection(beginning: bytes) -> None:
    connection = Http2Connection(client=False)
    connection.tick(NOW)
    if beginning:
        connection.receive(beginning, NOW)
    assert connection.tick(NOW + LIMITS.unfinished_seconds_max) == []
    assert connection.tick(NOW + LIMITS.unfinished_seconds_max + 1)
    assert connection.failure is not None
    assert connection.failure.code is CALM


def test_a_byte_now_and_then_is_not_enough() -> None:
    connection = server()
    connection.receive(headers(1, flags=0), NOW)
    for second, byte in enumerate(frame(frames.CONTINUATION, 0, 1, b"x" * 100)):
        connection.receive(bytes((byte,)), NOW + second)
        connection.tick(NOW + second)
    assert connection.failure is not None


def test_a_quiet_connection_lives() -> None:
    connection = server()
    begun(connection, 1, data(1, b"hello"))
    assert connection.tick(NOW + 1e6) == []


# What programs send that mean well, with the limits as they are.


def test_thousands_of_watches_are_cancelled_at_once() -> None:
    """And are opened again at once, three times: grpc-go does so when a context ends."""
    connection = server()
    streams = Http2Limits().streams_max
    for first in range(1, 8 * streams, 2 * streams):
        ids = range(first, first + 2 * streams, 2)
        assert ending(connection, b"".join(headers(id) + data(id, b"watch") for id in ids)) is None
        assert len(connection.streams) == streams
        assert ending(connection, b"".join(reset(id) for id in ids)) is None
        assert not connection.streams


def test_pings_that_measure_the_line_pass() -> None:
    """grpc-go sends one for each piece of data, and changes its window; grpcio opens windows by little."""
    connection = server()
    stream = begun(connection)
    connection.sender.send_headers(stream, RESPONSE)
    for number in range(20_000):
        connection.sender.send_data(stream, b"event")
        assert connection.receive(ping() + window(1, 10) + window(0, 10), NOW + number / 20_000) == []
        connection.sender.take_output()
    for size in (1 << shift for shift in range(17, 25)):
        assert ending(connection, settings((frames.INITIAL_WINDOW_SIZE, size)), NOW + 1) is None


def test_tens_of_thousands_of_calls_a_second_pass() -> None:
    connection = server()
    for first in range(1, 40_000, 200):
        ids = range(first, first + 200, 2)
        connection.receive(window(0, 1000) + b"".join(headers(id) + data(id, b"x", END) for id in ids), NOW)
        for id in ids:
            answer(connection, id, 10)
        assert len(sent(connection, frames.HEADERS)) == 200
    assert connection.failure is None
    assert connection._overhead.level < 500


def test_calls_that_are_cancelled_after_their_answer_pass() -> None:
    connection = server(overhead_burst=1000)
    for number in range(2000):
        # 20,000 a second.
        id, now = 2 * number + 1, NOW + number / 20_000
        connection.receive(headers(id), now)
        connection.sender.send_headers(connection.streams[id], RESPONSE)
        assert ending(connection, reset(id), now) is None
