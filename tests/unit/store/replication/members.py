"""Opens members that need no thread, so that they run in virtual time."""

import asyncio
from collections import deque
from collections.abc import Callable
from pathlib import Path
from typing import Any, TypeVar

from orchestra.store.replication.member import Member
from tests.virtual_loop import carry_out

T = TypeVar("T")

OPERATION_SECONDS = 0.0002


class LoopIo:
    """An IoThread that runs its operations in the event loop, in order, each after a moment.

    A test makes the disk slow by setting `held`: then operations wait until it calls `let_one` or `through`.
    """

    def __init__(self) -> None:
        self.held = False
        self.waiting: deque[Callable[[], None]] = deque()

    async def run(self, operation: Callable[[], T]) -> T:
        loop = asyncio.get_running_loop()
        done: asyncio.Future[T] = loop.create_future()
        self.waiting.append(lambda: carry_out(operation, done))
        loop.call_later(OPERATION_SECONDS, lambda: self.held or self.let_one())
        return await done

    def let_one(self) -> None:
        if self.waiting:
            self.waiting.popleft()()

    def through(self) -> None:
        self.held = False
        while self.waiting:
            self.let_one()

    close = through


async def open_member(
    data_dir: Path, name: str = "m1", *, log_io: LoopIo | None = None, **more: Any
) -> Member:
    """Does what `Member.open` does, without threads."""

    def start_io(thread: str) -> LoopIo:
        return log_io if log_io and thread == "member-log" else LoopIo()

    return await Member.open(data_dir, name, start_io=start_io, **more)
