"""AsyncFile, with pipes."""

import asyncio
import os
import socket

import pytest

from orchestra_agent.server.streams.descriptors import AsyncFile


def pipe() -> tuple[int, int]:
    return os.pipe2(os.O_CLOEXEC | os.O_NONBLOCK)


async def test_all_data_passes_through_a_small_pipe() -> None:
    source, target = map(AsyncFile, pipe())
    data = os.urandom(3_000_000)

    async def write() -> None:
        await target.write(data)
        target.close()

    writing = asyncio.create_task(write())
    read = b""
    async with asyncio.timeout(60):
        while piece := await source.read():
            read += piece
        await writing
    source.close()
    assert read == data


async def test_finish_ends_reading_after_the_data_that_is_there() -> None:
    read, write = pipe()
    source = AsyncFile(read)
    waiting = asyncio.create_task(source.read())
    await asyncio.sleep(0)
    source.finish()
    async with asyncio.timeout(60):
        assert await waiting == b"", "somebody may hold the other end forever"
        os.write(write, b"last")
        assert [await source.read(), await source.read()] == [b"last", b""]
    source.close()
    os.close(write)


async def test_close_ends_a_waiting_read() -> None:
    read, write = pipe()
    source, target = AsyncFile(read), AsyncFile(write)
    reading = asyncio.create_task(source.read())
    writing = asyncio.create_task(target.write(bytes(1_000_000)))
    await asyncio.sleep(0)
    target.close()
    async with asyncio.timeout(60):
        with pytest.raises(OSError, match="Bad file descriptor"):
            await writing
        while await reading:
            reading = asyncio.create_task(source.read())
    source.close()
    source.close()


async def test_writing_fails_without_a_reader() -> None:
    read, write = pipe()
    target = AsyncFile(write)
    os.close(read)
    with pytest.raises(BrokenPipeError):
        await target.write(b"x")
    target.close()


async def test_a_read_is_woken_after_a_write_has_had_to_wait() -> None:
    # Like the terminal of `exec -t`, one file descriptor carries both directions.
    ours, theirs = socket.socketpair()
    ours.setblocking(False)
    theirs.setblocking(False)
    terminal = AsyncFile(ours.detach())
    reading = asyncio.create_task(terminal.read())
    writing = asyncio.create_task(terminal.write(bytes(10_000_000)))
    await asyncio.sleep(0)
    try:
        theirs.send(b"output")
        async with asyncio.timeout(5):
            assert await reading == b"output"
    finally:
        terminal.close()
        await asyncio.gather(writing, return_exceptions=True)
        theirs.close()
