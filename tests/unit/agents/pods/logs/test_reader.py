"""Log files: written by the spawner's capture, read by the agent."""

import asyncio
import os
import resource
from collections.abc import Callable
from contextlib import aclosing
from pathlib import Path

import pytest
from hypothesis import given
from hypothesis import strategies as st

from orchestra_agent.pods.logs.files import LogFailure, runs_of
from orchestra_agent.pods.logs.reader import LogQuery, end_of_log, read_log_with_positions
from orchestra_agent.runtime.spawner.containers.log_capture import Capture, RotatingLogFile, stamp

STAMP = "2026-01-02T03:04:05.{:09d}Z"


def record(number: int, text: str, tag: str = "F", stream: str = "stdout") -> str:
    return f"{STAMP.format(number)} {stream} {tag} {text}\n"


def always() -> bool:
    return True


async def read_log(path, query, has_ended):
    async with aclosing(read_log_with_positions(path, query, has_ended)) as pieces:
        async for data, _ in pieces:
            if data:
                yield data


async def read(path: Path, *, ended: Callable[[], bool] = always, **words: object) -> str:
    query = LogQuery(**words)  # type: ignore[arg-type]
    return b"".join([piece async for piece in read_log(path, query, ended)]).decode()


@pytest.fixture
def log(tmp_path: Path) -> Path:
    """Ten lines over three files."""
    path = tmp_path / "1.log"
    (tmp_path / "1.log.2").write_text("".join(record(i, f"line {i}") for i in range(3)))
    (tmp_path / "1.log.1").write_text("".join(record(i, f"line {i}", stream="stderr") for i in range(3, 7)))
    path.write_text("".join(record(i, f"line {i}") for i in range(7, 10)))
    return path


def lines(*numbers: int) -> str:
    return "".join(f"line {n}\n" for n in numbers)


@pytest.mark.parametrize("tail", [0, 1, 2, 3, 4, 6, 7, 8, 10, 11, 1000])
async def test_the_tail_is_found_across_files(log: Path, tail: int) -> None:
    assert await read(log, tail_lines=tail) == lines(*range(max(0, 10 - tail), 10))


async def test_everything_comes_oldest_first(log: Path) -> None:
    assert await read(log) == lines(*range(10))
    assert (await read(log, timestamps=True, tail_lines=1)) == f"{STAMP.format(9)} line 9\n"
    assert await read(log, since=STAMP.format(8)) == lines(8, 9)
    assert await read(log, limit_bytes=9) == "line 0\nli"


def test_end_of_log_returns_the_last_lines(log: Path, tmp_path: Path) -> None:
    assert end_of_log(log) == lines(*range(10))
    assert end_of_log(tmp_path / "none.log") == ""
    many = tmp_path / "2.log"
    many.write_text("".join(record(i, f"line {i}") for i in range(1000)))
    assert end_of_log(many) == lines(*range(920, 1000)), "80 lines at most"
    many.write_text("".join(record(i, "x" * 100) for i in range(50)))
    assert len(end_of_log(many)) == 2048
    many.write_text(record(0, "no newline", "P"))
    assert end_of_log(many) == "no newline"


async def test_partial_records_are_joined(tmp_path: Path) -> None:
    path = tmp_path / "1.log"
    path.write_text(record(1, "one ", "P") + record(2, "line") + record(3, "rest", "P"))
    assert await read(path) == "one line\nrest"


async def test_a_tail_counts_a_line_of_partial_records_once(tmp_path: Path) -> None:
    path = tmp_path / "1.log"
    parts = [
        record(1, "one"),
        *(record(2, letter, "P") for letter in "two"),
        record(3, ""),
        record(4, "three"),
    ]
    path.write_text("".join(parts))
    assert [await read(path, tail_lines=count) for count in range(5)] == [
        "", "three\n", "two\nthree\n", "one\ntwo\nthree\n", "one\ntwo\nthree\n",
    ]  # fmt: skip
    path.write_text("".join(parts[1:4]))
    assert await read(path, tail_lines=1) == "two"


async def test_a_missing_log_is_an_error(tmp_path: Path) -> None:
    with pytest.raises(LogFailure):
        await read(tmp_path / "1.log")
    assert runs_of(tmp_path / "nowhere") == []


def test_runs_are_found_by_their_files(tmp_path: Path) -> None:
    for name in ("1.log", "2.log", "10.log", "2.log.1", "x.log"):
        (tmp_path / name).touch()
    assert runs_of(tmp_path) == [1, 2, 10]
    # The spawner is rotating this run's log.
    (tmp_path / "10.log").rename(tmp_path / "10.log.1")
    assert runs_of(tmp_path) == [1, 2, 10]


async def test_a_position_in_a_truncated_file_starts_at_its_beginning(tmp_path: Path) -> None:
    path = tmp_path / "1.log"
    path.write_text("".join(record(i, f"line {i}") for i in range(9)))
    end = [piece async for piece in read_log_with_positions(path, LogQuery(), always)][-1][1]
    os.truncate(path, 0)
    with path.open("a") as file:
        file.write(record(9, "line 9"))
    assert await read(path, at=end) == lines(9)


# -- writing ---------------------------------------------------------------------------------------------


def captured(tmp_path: Path, chunks: list[bytes], bytes_max: int = 1 << 20) -> list[Path]:
    read_fd, write_fd = os.pipe()
    os.set_blocking(read_fd, False)
    log = RotatingLogFile(str(tmp_path / "1.log"), bytes_max, 5)
    capture = Capture(read_fd, b"stdout", log)
    for chunk in chunks:
        for start in range(0, len(chunk), 60_000):
            os.write(write_fd, chunk[start : start + 60_000])
            assert capture.read(lambda _: True)
    os.close(write_fd)
    capture.drain(lambda _: None)
    capture.close()
    log.close()
    return sorted(tmp_path.iterdir(), key=lambda p: p.name, reverse=True)


@given(st.lists(st.binary(max_size=50).map(lambda b: b.replace(b"\r", b".")), max_size=20))
def test_captured_output_is_read_back(chunks: list[bytes]) -> None:
    import tempfile

    with tempfile.TemporaryDirectory() as name:
        path = Path(name)
        captured(path, [chunk for chunk in chunks if chunk])
        with asyncio.Runner() as runner:
            said = runner.run(_raw(path / "1.log"))
    assert said == b"".join(chunks)


async def _raw(path: Path) -> bytes:
    return b"".join([piece async for piece in read_log(path, LogQuery(), always)])


def test_a_long_line_is_split_into_partial_records(tmp_path: Path) -> None:
    (path,) = captured(tmp_path, [b"x" * 100_000 + b"\ny\n"])
    records = path.read_bytes().splitlines()
    assert all(len(r) <= 80_000 for r in records)
    assert b"".join(r[40:] for r in records) == b"x" * 100_000 + b"y"


def test_files_are_rotated_and_the_oldest_are_dropped(tmp_path: Path) -> None:
    paths = captured(tmp_path, [b"%05d\n" % i for i in range(200)], bytes_max=460)
    assert [p.name for p in paths] == ["1.log.4", "1.log.3", "1.log.2", "1.log.1", "1.log"]
    assert all(p.stat().st_size <= 460 for p in paths)
    kept = [line[40:] for p in paths for line in p.read_text().splitlines()]
    assert kept == [f"{i:05d}" for i in range(200 - len(kept), 200)]


def test_a_full_disk_loses_output(tmp_path: Path) -> None:
    if not os.path.exists("/dev/full"):
        raise AssertionError("this test needs /dev/full")
    log = RotatingLogFile("/dev/full", 1 << 20, 1)
    log.write(b"lost\n")
    assert log.lost_bytes == 5
    log.close()


def test_a_partly_written_record_is_removed(tmp_path: Path) -> None:
    log = RotatingLogFile(str(tmp_path / "1.log"), 1 << 20, 1)
    soft, hard = resource.getrlimit(resource.RLIMIT_FSIZE)
    resource.setrlimit(resource.RLIMIT_FSIZE, (15, hard))
    try:
        log.write(b"record 1\nrecord 2\n")
    finally:
        resource.setrlimit(resource.RLIMIT_FSIZE, (soft, hard))
    log.write(b"record 3\n")
    log.close()
    first, notice, last = (tmp_path / "1.log").read_bytes().splitlines()
    assert (first, last) == (b"record 1", b"record 3")
    assert notice.endswith(b"[9 bytes of this log are lost: the node's disk was full]")


def test_stamps_are_rfc_3339_with_nanoseconds() -> None:
    assert stamp(1_700_000_000_000_000_005) == b"2023-11-14T22:13:20.000000005Z"


async def test_reading_continues_from_a_position(tmp_path: Path) -> None:
    path = tmp_path / "1.log"
    path.write_text("".join(record(i, f"line {i}") for i in range(100)))
    pieces = [piece async for piece in read_log_with_positions(path, LogQuery(tail_lines=40), always)]
    begin, end = pieces[0][1], pieces[-1][1]
    assert pieces[0][0] == b""
    assert b"".join(data for data, _ in pieces).decode() == lines(*range(60, 100))
    assert await read(path, at=begin) == lines(*range(60, 100))
    assert await read(path, at=end) == ""
    with path.open("a") as file:
        file.write(record(100, "line 100"))
    # The position's file is rotated, then removed.
    path.rename(tmp_path / "1.log.1")
    path.write_text(record(101, "line 101"))
    assert await read(path, at=end) == lines(100, 101)
    (tmp_path / "1.log.1").unlink()
    assert await read(path, at=end) == lines(101)


async def test_without_follow_reading_ends_at_the_current_end(tmp_path: Path) -> None:
    path = tmp_path / "1.log"
    record = f"{STAMP.format(0)} stdout F line\n".encode()
    path.write_bytes(record * 3000)
    said = b""
    async for data in read_log(path, LogQuery(tail_lines=2500), lambda: False):
        said += data
        # The program prints while the log is read.
        with path.open("ab") as more:
            more.write(record * 3000)
    assert said == b"line\n" * 2500
