"""Following a log, which inotify tells of each change."""

import asyncio
import os
from pathlib import Path

import pytest

from orchestra_agent.pods.logs.reader import LogQuery
from orchestra_agent.runtime.spawner.containers.log_capture import FILES_WITH_SURPLUS_MAX, RotatingLogFile
from tests.unit.agents.pods.logs.test_reader import lines, read_log, record


async def test_follow_reads_new_records_and_rotated_files_until_the_end(tmp_path: Path) -> None:
    path = tmp_path / "1.log"
    path.write_text(record(0, "line 0"))
    over = False
    pieces: asyncio.Queue[bytes] = asyncio.Queue()

    async def follow() -> None:
        async for piece in read_log(path, LogQuery(follow=True), lambda: over):
            pieces.put_nowait(piece)

    task = asyncio.create_task(follow())
    assert await pieces.get() == b"line 0\n"
    with path.open("a") as file:
        file.write(record(1, "line 1"))
    assert await pieces.get() == b"line 1\n"
    path.rename(tmp_path / "1.log.1")
    path.write_text(record(2, "line 2"))
    assert await pieces.get() == b"line 2\n"
    with path.open("a") as file:
        file.write(record(3, "line 3"))
        over = True
    assert await pieces.get() == b"line 3\n"
    await task


async def test_follow_misses_no_file_when_several_are_rotated(tmp_path: Path) -> None:
    path = tmp_path / "1.log"
    path.write_text(record(0, "line 0"))
    over = False
    said = read_log(path, LogQuery(follow=True), lambda: over)
    assert await anext(said) == b"line 0\n"
    path.rename(tmp_path / "1.log.2")
    (tmp_path / "1.log.1").write_text(record(1, "line 1"))
    path.write_text(record(2, "line 2"))
    over = True
    assert [piece async for piece in said] == [b"line 1\n", b"line 2\n"]


@pytest.mark.parametrize("after", [1, 3])
async def test_follow_continues_after_the_file_is_truncated(tmp_path: Path, after: int) -> None:
    """Also when the new content is as long as the old."""
    path = tmp_path / "1.log"
    path.write_text(record(0, "line 0") + record(1, "line 1"))
    over = False
    said = read_log(path, LogQuery(follow=True), lambda: over)
    assert await anext(said) == b"line 0\nline 1\n"
    waiting = asyncio.create_task(anext(said))  # type: ignore[arg-type]
    for _ in range(10):
        # Lets the reader come to the end of the file and wait.
        await asyncio.sleep(0)
    os.truncate(path, 0)
    with path.open("a") as file:
        file.write("".join(record(i, f"line {i}") for i in range(2, 2 + after)))
    assert await waiting == lines(*range(2, 2 + after)).encode()
    over = True
    assert [piece async for piece in said] == []


def write_one_record_per_file(log: RotatingLogFile, numbers: range) -> None:
    for number in numbers:
        log.write(record(0, f"line {number}").encode())


async def test_rotation_keeps_what_a_slow_follower_has_yet_to_read(tmp_path: Path) -> None:
    path = tmp_path / "1.log"
    log = RotatingLogFile(str(path), 60, 3, surplus_s=0)
    write_one_record_per_file(log, range(1))
    said = read_log(path, LogQuery(follow=True), lambda: True)
    assert await anext(said) == b"line 0\n"
    write_one_record_per_file(log, range(1, 50))
    log.close()
    assert b"".join([piece async for piece in said]) == lines(*range(1, 50)).encode()
    log.drop_surplus()
    assert (len(list(tmp_path.iterdir())), log.has_surplus) == (3, False)


async def test_rotation_keeps_the_first_lines_for_a_follower_that_is_expected(tmp_path: Path) -> None:
    path = tmp_path / "1.log"
    log = RotatingLogFile(str(path), 60, 3, surplus_s=3600)
    write_one_record_per_file(log, range(50))
    log.close()
    said = read_log(path, LogQuery(follow=True), lambda: True)
    assert b"".join([piece async for piece in said]) == lines(*range(50)).encode()


async def test_a_stalled_follower_does_not_fill_the_disk_and_learns_of_the_gap(tmp_path: Path) -> None:
    path = tmp_path / "1.log"
    log = RotatingLogFile(str(path), 60, 3, surplus_s=0)
    write_one_record_per_file(log, range(1))
    said = read_log(path, LogQuery(follow=True), lambda: True)
    assert await anext(said) == b"line 0\n"
    end = FILES_WITH_SURPLUS_MAX + 10
    write_one_record_per_file(log, range(1, end))
    log.close()
    assert len(list(tmp_path.iterdir())) == 3
    notice, *rest = [piece async for piece in said]
    assert b"lines are missing here" in notice
    assert b"".join(rest) == lines(*range(end - 3, end)).encode()
