"""The registry's disk leaves no file open."""

import asyncio
import gc
import os
import select

import pytest

from orchestra.features.registry.api.disk import RegistryDisk

DIGEST = "sha256:" + "0" * 64


async def test_a_piece_is_closed_if_its_download_ends_while_a_thread_opens_it(tmp_path, recwarn):
    disk = RegistryDisk(tmp_path)
    disk.path(DIGEST).parent.mkdir(exist_ok=True)
    os.mkfifo(disk.path(DIGEST))
    opening = asyncio.create_task(disk.open(DIGEST))
    await asyncio.sleep(0)
    # This blocks the loop until the thread has the other end of the pipe.
    with disk.path(DIGEST).open("wb") as writer:
        opening.cancel()
        with pytest.raises(asyncio.CancelledError):
            await opening
        del opening
        gc.collect()
        ends = select.poll()
        ends.register(writer, select.POLLERR)
        assert await asyncio.to_thread(ends.poll, 10_000)
    assert not [each for each in recwarn if each.category is ResourceWarning]
