"""A wall clock that a test sets for the processes that it starts, with libfaketime."""

import time
from pathlib import Path

from tests.needs import require


class FakeClock:
    """`prefix` runs a command with this clock. The monotonic clocks stay real, as when NTP sets the time."""

    def __init__(self, folder: Path) -> None:
        require("faketime")
        folder.mkdir()
        # This copy leaves clock_nanosleep to libc: with that of libfaketime 0.9.10, time.sleep hangs.
        (found,) = Path("/usr/lib").glob("*/faketime/libfaketimeMT.so.1")
        library = folder / found.name
        library.write_bytes(found.read_bytes().replace(b"clock_nanosleep\0", b"spare_nanosleep\0"))
        self._file = folder / "offset"
        self._ahead_seconds = 0
        self.advance(0)
        self.prefix = (
            "env",
            f"LD_PRELOAD={library}",
            f"FAKETIME_TIMESTAMP_FILE={self._file}",
            "FAKETIME_CACHE_DURATION=1",
            "FAKETIME_DONT_FAKE_MONOTONIC=1",
            "FAKETIME_FORCE_MONOTONIC_FIX=0",
            "NO_FAKE_STAT=1",
        )

    def now(self) -> int:
        return int(time.time()) + self._ahead_seconds

    def advance(self, seconds: int) -> None:
        """Moves the clock, also backwards. Running processes follow within two seconds."""
        self._ahead_seconds += seconds
        draft = self._file.with_suffix(".new")
        draft.write_text(f"{self._ahead_seconds:+}")
        draft.replace(self._file)
