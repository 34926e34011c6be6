"""The audit log: a line of JSON for each call, with the field names of Kubernetes' audit events."""

import asyncio
import contextlib
import json
import os
from collections.abc import Mapping
from datetime import UTC, datetime
from pathlib import Path
from typing import Any, Final, NamedTuple

from orchestra.aio.waiting import in_thread
from orchestra.base.log import get_logger
from orchestra.security.auth.model import ORCHESTRA_GROUP, READ_VERBS, Attributes, User

log = get_logger("audit")

# changes: refusals, writes, commands in pods, and reads of Secrets, snapshots and keys. metadata: every call.
# request: also the objects that are written, but for Secrets and other encrypted ones.
NONE, CHANGES, METADATA, REQUEST = LEVELS = ("none", "changes", "metadata", "request")
_FLUSH_SECONDS: Final = 0.2
_QUEUED_BYTES_MAX: Final = 16 << 20
_TEXT_BYTES_MAX: Final = 320
_SENSITIVE: Final = ("secrets", "snapshots")
# etcd's API is a database for programs, which write thousands of keys a second.
_BUSY: Final = ("keys", "leases")


class AuditSettings(NamedTuple):
    """Where the audit log is written, how much it records, and how much of it is kept."""

    # The log's file, or None for no log.
    path: Path | None = None
    level: str = CHANGES
    # The size at which the file is rotated.
    bytes_max: int = 10 << 20
    # How many files are kept, including the current one.
    files: int = 5


class AuditLog:
    """Calls never wait for the disk. Bound: 16 MiB wait; the master's log counts the records beyond that."""

    def __init__(self, settings: AuditSettings) -> None:
        self.reconfigure(settings)
        self._lines: list[bytes] = []
        self._bytes = self._lost = 0
        self._filled = asyncio.Event()

    def reconfigure(self, settings: AuditSettings) -> None:
        """Records that wait go to the new path."""
        self._settings = settings
        self.level = settings.level if settings.path else NONE

    def wants(self, asked: Attributes) -> bool:
        """Whether an allowed request is recorded."""
        if self.level != CHANGES:
            return self.level != NONE
        if asked.verb in READ_VERBS:
            return asked.resource in _SENSITIVE
        return asked.verb != "connect" and not (asked.group == ORCHESTRA_GROUP and asked.resource in _BUSY)

    def record(
        self,
        method: str,
        source: str,
        user: User,
        acts_as: User,
        asked: Attributes,
        code: str,
        more: Mapping[str, Any],
    ) -> None:
        """Queues the event for one call, or counts it as lost if the queue is full.

        `code` is the name of the gRPC status code, or "" for a stream that is just beginning.
        """
        if self.level == NONE:
            return
        named = zip(
            ("apiGroup", "resource", "namespace", "name", "subresource", "key"),
            (*asked[1:6], asked.key),
            strict=True,
        )
        event = {
            "stageTimestamp": datetime.now(UTC).isoformat(timespec="microseconds").replace("+00:00", "Z"),
            "stage": "ResponseComplete" if code else "ResponseStarted",
            "user": _user(user),
            **({} if acts_as == user else {"impersonatedUser": _user(acts_as)}),
            "verb": asked.verb,
            "objectRef": {key: _cut(value) for key, value in named if value},
            "requestURI": method,
            "sourceIPs": [source.rpartition(":")[0].strip("[]").removeprefix("::ffff:")],
            "responseStatus": {"reason": code or "OK"},
            **more,
        }
        self.add_line(json.dumps(event, separators=(",", ":")).encode() + b"\n")

    def add_line(self, line: bytes) -> None:
        """Queues an encoded event, or counts it as lost if the queue is full."""
        if self._bytes + len(line) > _QUEUED_BYTES_MAX:
            self._lost += 1
            return
        self._lines.append(line)
        self._bytes += len(line)
        self._filled.set()

    async def run(self) -> None:
        """Writes the records until it is cancelled, and then the last ones."""
        try:
            while True:
                await self._filled.wait()
                await asyncio.sleep(_FLUSH_SECONDS)
                await in_thread(self._write, self._take())
        finally:
            self._write(self._take())

    def _take(self) -> list[bytes]:
        if self._lost:
            log.warning("the audit log is too slow, and has lost records", records=self._lost)
        lines, self._lines, self._bytes, self._lost = self._lines, [], 0, 0
        self._filled.clear()
        return lines

    def _write(self, lines: list[bytes]) -> None:
        path = self._settings.path
        if path is None or not lines:
            return
        try:
            with open(os.open(path, os.O_WRONLY | os.O_CREAT | os.O_APPEND, 0o600), "ab") as file:
                file.writelines(lines)
            # A link, such as /dev/stdout, is never renamed.
            if not path.is_symlink() and path.stat().st_size >= self._settings.bytes_max:
                for number in range(self._settings.files - 2, 0, -1):
                    with contextlib.suppress(FileNotFoundError):
                        os.replace(f"{path}.{number}", f"{path}.{number + 1}")
                os.replace(path, f"{path}.1")
        except OSError as error:
            log.warning("cannot write the audit log", path=path, why=error.strerror, records=len(lines))


def _user(user: User) -> dict[str, Any]:
    extras = {_cut(key): list(map(_cut, values)) for key, values in user.extras.items()}
    return {
        "username": _cut(user.name),
        **({"uid": _cut(user.uid)} if user.uid else {}),
        "groups": [_cut(group) for group in user.groups[:64]],
        **({"extra": extras} if extras else {}),
    }


def _cut(text: str) -> str:
    return text.encode()[:_TEXT_BYTES_MAX].decode(errors="ignore")
