"""Rendering of log records."""

from hypothesis import given
from hypothesis import strategies as st

from orchestra_agent.pods.logs.records import Renderer, split_streams

SAID = st.lists(
    st.tuples(
        st.integers(0, 3),
        st.sampled_from(["stdout", "stderr"]),
        st.booleans(),
        st.binary(max_size=6).map(lambda text: text.replace(b"\n", b"P")),
    ),
    max_size=12,
)


def stamp(second: int) -> str:
    return f"2026-01-02T03:04:0{second}.000000000Z"


def chunk_of(said: list[tuple[int, str, bool, bytes]]) -> bytes:
    return b"".join(
        f"{stamp(at)} {stream} {'F' if full else 'P'} ".encode() + text + b"\n"
        for at, stream, full, text in said
    )


def plainly(said: list[tuple[int, str, bool, bytes]]) -> bytes:
    return b"".join(text + (b"\n" if full else b"") for _, _, full, text in said)


@given(SAID, st.integers(0, 3))
def test_records_are_rendered_as_their_text(said: list[tuple[int, str, bool, bytes]], since: int) -> None:
    chunk = chunk_of(sorted(said, key=lambda record: record[0]))
    said.sort(key=lambda record: record[0])
    assert Renderer().render(chunk) == plainly(said)
    newer = [record for record in said if record[0] >= since]
    assert Renderer(stamp(since)).render(chunk) == plainly(newer)
    assert split_streams(chunk) == (
        plainly([record for record in said if record[1] == "stdout"]),
        plainly([record for record in said if record[1] == "stderr"]),
    )


def test_a_timestamp_is_put_before_lines_only() -> None:
    said = [(0, "stdout", False, b"one "), (1, "stdout", False, b"li"), (2, "stdout", True, b"ne")]
    renderer = Renderer(timestamps=True)
    # In chunks of any size.
    shown = b"".join(renderer.render(chunk_of([record])) for record in [*said, (3, "stdout", True, b"two")])
    assert shown.decode() == f"{stamp(0)} one line\n{stamp(3)} two\n"


def test_incomplete_records_are_dropped_and_terminal_line_ends_replaced() -> None:
    whole = chunk_of([(0, "stdout", True, b"one\r")])
    assert Renderer(tty=True).render(whole[:20] + b"\n" + whole) == b"one\n"
    assert Renderer().render(whole) == b"one\r\n"
