"""Copies the Compose projects of `projects/` for a test, and sends them requests as their users would."""

import asyncio
import contextlib
import http.client
import itertools
import shutil
from collections.abc import AsyncIterator, Callable
from pathlib import Path

from tests.waiting import DEADLINE_SECONDS

# What a request raises if it gets no answer, or an error status.
FAILURES = (OSError, http.client.HTTPException)


def copy_project(name: str, target: Path) -> Path:
    return shutil.copytree(Path(__file__).parent / "projects" / name, target, dirs_exist_ok=True)


def read(connection: http.client.HTTPConnection, path: str = "/") -> str:
    """Returns the body of a successful answer, and closes the connection. Raises: FAILURES."""
    with contextlib.closing(connection):
        connection.request("GET", path)
        answer = connection.getresponse()
        body = answer.read().decode()
    if answer.status != 200:
        raise http.client.HTTPException(f"status {answer.status}: {body}")
    return body


def get(port: int, path: str = "/", host: str = "127.0.0.1", seconds: float = DEADLINE_SECONDS) -> str:
    return read(http.client.HTTPConnection(host, port, timeout=seconds), path)


class Traffic:
    """The outcomes of repeated requests so far."""

    def __init__(self) -> None:
        self.answers: list[str] = []
        self.failures: list[Exception] = []


@contextlib.asynccontextmanager
async def traffic(request: Callable[[int], str]) -> AsyncIterator[Traffic]:
    """Calls `request` with the numbers 0, 1, ... in the background."""
    seen = Traffic()
    is_over = asyncio.Event()

    async def repeat() -> None:
        for number in itertools.count():
            try:
                seen.answers.append(await asyncio.to_thread(request, number))
            except FAILURES as error:
                seen.failures.append(error)
            if is_over.is_set():
                return
            await asyncio.sleep(0.05)

    task = asyncio.create_task(repeat())
    try:
        yield seen
    finally:
        is_over.set()
        await task
