"""A thread reads a volume's files while they are replaced."""

import contextlib
import os
import threading
from pathlib import Path

from orchestra_agent.volumes.sources.atomic_writer import write_files
from tests.unit.agents.volumes.sources.test_atomic_writer import both


def test_a_reader_never_sees_a_mixture(tmp_path: Path) -> None:
    write_files(tmp_path, both("0"))
    over, mixed, seen = threading.Event(), [], set()

    def look() -> list[bytes]:
        fd = os.open(tmp_path / "..data", os.O_RDONLY)
        try:
            found = []
            for name in ("a", "in/b"):
                file = os.open(name, os.O_RDONLY, dir_fd=fd)
                found.append(os.read(file, 100))
                os.close(file)
            return found
        finally:
            os.close(fd)

    def read() -> None:
        while not over.is_set():
            with contextlib.suppress(FileNotFoundError):
                # No volume is updated twice while one reader opens its files.
                found = look()
                seen.add(found[0])
                if found[0] != found[1]:
                    mixed.append(found)

    reader = threading.Thread(target=read)
    reader.start()
    number = 0
    while number < 200 or len(seen) < 2:
        number += 1
        write_files(tmp_path, both(str(number) * 50))
    over.set()
    reader.join()
    assert not mixed
