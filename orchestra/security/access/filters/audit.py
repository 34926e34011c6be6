"""The audit log: one line of JSON for each call, with the field names of Kubernetes' audit events.

A background task writes the records in batches, and rotates the file.
"""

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
from orchestra.security.auth.model import ORCHESTRA_API_GROUP, READ_VERBS, Attributes, User

log = get_logger("audit")

# The audit levels, each with the calls that it records. NONE records nothing.
NONE: Final = "none"
# Denied calls, writes, `exec` in pods, and reads of Secrets and of snapshots of the store.
CHANGES: Final = "changes"
# Every call.
METADATA: Final = "metadata"
# Every call, with the object that it writes, except for Secrets and other objects that are encrypted at rest.
REQUEST: Final = "request"
LEVELS: Final = (NONE, CHANGES, METADATA, REQUEST)

_FLUSH_SECONDS: Final = 0.2
_QUEUED_BYTES_MAX: Final = 16 << 20
# Names and other values that a caller chooses are truncated to this length.
_TEXT_BYTES_MAX: Final = 320
_GROUPS_MAX: Final = 64
# The resources whose reads the level `changes` records.
_SENSITIVE_RESOURCES: Final = ("secrets", "snapshots")
# Calls to etcd's API are authorized as requests for these resources of the API group orchestra.dev, so
# "leases" are etcd's leases here. The level `changes` omits writes to them, because a program that uses
# etcd's API as its database may write thousands of keys a second.
_ETCD_RESOURCES: Final = ("keys", "leases")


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
    """Queues audit records, and writes them in `run`.

    Calls never wait for the disk. If 16 MiB are queued, further records are dropped, and their number is
    logged as a warning.
    """

    def __init__(self, settings: AuditSettings) -> None:
        self.reconfigure(settings)
        self._lines: list[bytes] = []
        self._queued_bytes = 0
        self._dropped_records = 0
        self._has_lines = asyncio.Event()

    def reconfigure(self, settings: AuditSettings) -> None:
        """Applies new settings. Records that are already queued go to the new path."""
        self._settings = settings
        self.level = settings.level if settings.path else NONE

    def wants(self, attributes: Attributes) -> bool:
        """Whether to record a request that was allowed. For a denied one, callers skip this check."""
        if self.level != CHANGES:
            return self.level != NONE
        if attributes.verb in READ_VERBS:
            return attributes.resource in _SENSITIVE_RESOURCES
        # Agents and other masters connect to this master with the verb "connect", which is not recorded.
        return attributes.verb != "connect" and not (
            attributes.group == ORCHESTRA_API_GROUP and attributes.resource in _ETCD_RESOURCES
        )

    def record(
        self,
        method: str,
        source: str,
        user: User,
        effective_user: User,
        attributes: Attributes,
        code: str,
        extra_fields: Mapping[str, Any],
    ) -> None:
        """Queues the event for one call, or drops it if the queue is full.

        `method` is the call's path, and is logged as its `requestURI`. `source` is the caller's HOST:PORT.
        `effective_user` is the user that `user` impersonates, or else `user` itself. `code` is the name of
        the gRPC status code. It is "" for a streaming call such as a watch, which is recorded when it starts.
        `extra_fields` are added to the event.
        """
        if self.level == NONE:
            return
        object_ref = (
            ("apiGroup", attributes.group),
            ("resource", attributes.resource),
            ("namespace", attributes.namespace),
            ("name", attributes.name),
            ("subresource", attributes.subresource),
            # The key that a call to the etcd-compatible API names.
            ("key", attributes.key),
        )
        event = {
            "stageTimestamp": datetime.now(UTC).isoformat(timespec="microseconds").replace("+00:00", "Z"),
            "stage": "ResponseComplete" if code else "ResponseStarted",
            "user": _user_json(user),
            **({} if effective_user == user else {"impersonatedUser": _user_json(effective_user)}),
            "verb": attributes.verb,
            "objectRef": {key: _truncate(value) for key, value in object_ref if value},
            "requestURI": method,
            "sourceIPs": [_ip_of(source)],
            "responseStatus": {"reason": code or "OK"},
            **extra_fields,
        }
        line = json.dumps(event, separators=(",", ":")).encode() + b"\n"
        if self._queued_bytes + len(line) > _QUEUED_BYTES_MAX:
            self._dropped_records += 1
            return
        self._lines.append(line)
        self._queued_bytes += len(line)
        self._has_lines.set()

    def record_sign_in(self, method: str, source: str, user: User, *, is_renewal: bool = False) -> None:
        """Records that a user has signed in through the OpenID Connect provider, or has renewed a login.

        Such a call has no credentials and needs no right, so access control does not record it.
        """
        attributes = Attributes("update" if is_renewal else "create", ORCHESTRA_API_GROUP, "logins")
        self.record(method, source, user, user, attributes, "OK", {})

    async def run(self) -> None:
        """Writes the queued records in batches. When it is cancelled, it writes the remaining records."""
        try:
            while True:
                await self._has_lines.wait()
                await asyncio.sleep(_FLUSH_SECONDS)
                await in_thread(self._write, self._take_lines())
        finally:
            self._write(self._take_lines())

    def _take_lines(self) -> list[bytes]:
        if self._dropped_records:
            log.warning("the audit log is too slow, and has lost records", records=self._dropped_records)
        lines = self._lines
        self._lines = []
        self._queued_bytes = 0
        self._dropped_records = 0
        self._has_lines.clear()
        return lines

    def _write(self, lines: list[bytes]) -> None:
        path = self._settings.path
        if path is None or not lines:
            return
        try:
            with open(os.open(path, os.O_WRONLY | os.O_CREAT | os.O_APPEND, 0o600), "ab") as file:
                file.writelines(lines)
            # A symbolic link, such as /dev/stdout, is never rotated.
            if not path.is_symlink() and path.stat().st_size >= self._settings.bytes_max:
                for number in range(self._settings.files - 2, 0, -1):
                    with contextlib.suppress(FileNotFoundError):
                        os.replace(f"{path}.{number}", f"{path}.{number + 1}")
                os.replace(path, f"{path}.1")
        except OSError as error:
            log.warning("cannot write the audit log", path=path, why=error.strerror, records=len(lines))


def _user_json(user: User) -> dict[str, Any]:
    extras = {_truncate(key): list(map(_truncate, values)) for key, values in user.extras.items()}
    return {
        "username": _truncate(user.name),
        **({"uid": _truncate(user.uid)} if user.uid else {}),
        "groups": [_truncate(group) for group in user.groups[:_GROUPS_MAX]],
        **({"extra": extras} if extras else {}),
    }


def _truncate(text: str) -> str:
    return text.encode()[:_TEXT_BYTES_MAX].decode(errors="ignore")


def _ip_of(source: str) -> str:
    """Returns the IP address of a call's peer. A caller at a Unix socket has the loopback address."""
    if source.startswith("unix:"):
        return "127.0.0.1"
    return source.rpartition(":")[0].strip("[]").removeprefix("::ffff:")
