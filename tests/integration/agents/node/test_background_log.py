"""A blocked log does not block the agent."""

import io
import logging
import threading

from orchestra_agent.daemon.background_log import RECORDS_MAX, BackgroundHandler
from tests.waiting import DEADLINE_SECONDS, until_blocking


class BlockedStream(io.StringIO):
    def __init__(self) -> None:
        super().__init__()
        self.entered = threading.Event()
        self.released = threading.Event()

    def write(self, text: str) -> int:
        self.entered.set()
        assert self.released.wait(DEADLINE_SECONDS)
        return super().write(text)


def test_a_blocked_log_keeps_the_oldest_messages_and_counts_the_others() -> None:
    stream = BlockedStream()
    handler = BackgroundHandler(logging.StreamHandler(stream))
    for number in range(RECORDS_MAX + 4):
        handler.handle(logging.makeLogRecord({"msg": number}))
        assert stream.entered.wait(DEADLINE_SECONDS)
    stream.released.set()
    handler.stop()
    expected = [*map(str, range(RECORDS_MAX + 1)), "dropped 3 messages while the log was blocked"]
    until_blocking(stream.getvalue, lambda text: text.splitlines() == expected)
