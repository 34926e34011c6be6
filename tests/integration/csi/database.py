"""Redis in a StatefulSet on a CSI volume, and a client that keeps writing to it."""

import asyncio
import contextlib
import itertools
import os
from collections.abc import AsyncIterator
from pathlib import Path

from tests.conformance.place import Manifest, container, template
from tests.waiting import until

NAME = "db"
POD_NAME = f"{NAME}-0"
_PAUSE_SECONDS = 0.05


def stateful_set() -> Manifest:
    """One Redis with the claim "data". Each pod listens on the socket UID.sock in that volume."""
    redis = container(
        *("redis-server", "--dir", "/data", "--port", "0", "--unixsocket", "/data/$(UID).sock"),
        *("--appendonly", "yes", "--appendfsync", "always", "--save", ""),
        env=[{"name": "UID", "valueFrom": {"fieldRef": {"fieldPath": "metadata.uid"}}}],
        volumeMounts=[{"name": "data", "mountPath": "/data"}],
    )
    volumes = [{"name": "data", "persistentVolumeClaim": {"claimName": "data"}}]
    return {
        "apiVersion": "apps/v1",
        "kind": "StatefulSet",
        "metadata": {"name": NAME},
        "spec": {
            "selector": {"matchLabels": {"app": NAME}},
            "template": template(NAME, redis, volumes=volumes),
        },
    }


class Writer:
    """Adds numbers to a set in every Redis that runs. `folder` has the volume's files.

    If two instances ever run at once, each lacks numbers that the other has acknowledged.
    """

    def __init__(self, folder: Path) -> None:
        self._folder = folder
        # The uid of the pod that has acknowledged each number.
        self.acknowledged: dict[int, str] = {}

    async def run(self) -> None:
        """Writes until it is cancelled."""
        numbers = itertools.count()
        while True:
            for path in self._folder.glob("*.sock"):
                number = next(numbers)
                with contextlib.suppress(OSError):
                    async with self._command(path.stem, f"SADD numbers {number}") as reply:
                        if await reply.readline() == b":1\r\n":
                            self.acknowledged[number] = path.stem
            await asyncio.sleep(_PAUSE_SECONDS)

    async def check(self, uid: str) -> None:
        """Waits until the pod with this uid accepts a write, and checks that it has all earlier ones."""
        before = len(self.acknowledged)
        await until(lambda: uid in list(self.acknowledged.values())[before:])
        expected = set(self.acknowledged)
        async with self._command(uid, "SMEMBERS numbers") as reply:
            count = int((await reply.readline()).removeprefix(b"*"))
            # Each member is a line with its length, and a line with its value.
            lines = [await reply.readline() for _ in range(2 * count)]
        assert not expected - set(map(int, lines[1::2])), "acknowledged writes are lost"

    @contextlib.asynccontextmanager
    async def _command(self, uid: str, command: str) -> AsyncIterator[asyncio.StreamReader]:
        # The socket's path may be too long for an address.
        folder_fd = os.open(self._folder, os.O_PATH)
        try:
            reader, writer = await asyncio.open_unix_connection(f"/proc/self/fd/{folder_fd}/{uid}.sock")
        finally:
            os.close(folder_fd)
        with contextlib.closing(writer):
            writer.write(f"{command}\r\n".encode())
            yield reader
