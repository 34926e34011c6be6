"""Commits numbered rows to one database from outside the virtual machines, and remembers the acknowledged ones.

A thread for each node keeps trying to write there. A commit that is blocked is never given up, so a write that
a former primary acknowledges late counts too.
"""

import itertools
import os
import threading
import time
from collections.abc import Mapping
from typing import NamedTuple

from scripts.harness.tour import expect
from scripts.virtual.mirror_cluster import until
from scripts.virtual.mirror_faults.databases import Database, Query

PAYLOAD_BYTES = 200
_COMMIT_PAUSE_SECONDS = 0.2
_CONNECT_PAUSE_SECONDS = 1.0


class Commit(NamedTuple):
    """An acknowledged row. The times are monotonic seconds."""

    number: int
    node: str
    sent_at: float
    acknowledged_at: float


class Client:
    """Writes from its creation until `stop`. `addresses` has the IP address of each node."""

    def __init__(self, database: Database, addresses: Mapping[str, str]) -> None:
        self.database = database
        self.commits: list[Commit] = []
        # The size of the following rows.
        self.payload_bytes = PAYLOAD_BYTES
        # How many inserts have failed, or were not answered.
        self.failures = 0
        # Set after each commit.
        self.committed = threading.Event()
        self._addresses = addresses
        self._numbers = itertools.count(1)
        self._stopped = threading.Event()
        for node in addresses:
            threading.Thread(target=self._write_to, args=(node,), daemon=True).start()

    def stop(self) -> None:
        """Makes the threads end after their current statements."""
        self._stopped.set()

    def _write_to(self, node: str) -> None:
        while not self._stopped.wait(_CONNECT_PAUSE_SECONDS):
            try:
                with self.database.connect(self._addresses[node]) as query:
                    self._insert_rows(node, query)
            except OSError:
                # Most of the time, this node does not run the database.
                continue

    def _insert_rows(self, node: str, query: Query) -> None:
        query("SELECT 1")
        while not self._stopped.is_set():
            number = next(self._numbers)
            payload = os.urandom(self.payload_bytes // 2).hex()
            sent_at = time.monotonic()
            try:
                query(f"INSERT INTO numbers VALUES ({number}, '{payload}') RETURNING n")
            except OSError:
                self.failures += 1
                raise
            self.commits.append(Commit(number, node, sent_at, time.monotonic()))
            self.committed.set()
            self._stopped.wait(_COMMIT_PAUSE_SECONDS)

    def first_commit_after(self, moment: float) -> Commit | None:
        """Returns the first acknowledged row that was sent after this monotonic time."""
        return next((commit for commit in self.commits if commit.sent_at > moment), None)

    def longest_pause_since(self, moment: float) -> float:
        """Returns the longest time without a commit between this monotonic time and now, in seconds."""
        times = [commit.acknowledged_at for commit in self.commits if commit.acknowledged_at > moment]
        return max(end - start for start, end in itertools.pairwise([moment, *times, time.monotonic()]))

    def check_rows(self) -> None:
        """Raises Failed if the database lacks an acknowledged row."""
        acknowledged = list(self.commits)
        found = set(map(int, self._ask(self.database.list_rows).split()))
        missing = [commit for commit in acknowledged if commit.number not in found]
        expect(not missing, f"{self.database.name} has LOST {len(missing)} acknowledged rows: {missing[:5]}")

    def check_integrity(self) -> None:
        """Raises Failed unless the database passes its own integrity check."""
        result = self._ask(self.database.check_integrity)
        expect(result == "ok", f"{self.database.name} is DAMAGED: {result[:1000]}")

    def _ask(self, statement: str) -> str:
        def ask() -> list[str]:
            with self.database.connect(self._addresses[self.commits[-1].node]) as query:
                return [query(statement)]

        return until(f"{self.database.name} does not answer {statement!r}", ask, 180)[0]
