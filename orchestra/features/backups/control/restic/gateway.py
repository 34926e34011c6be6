"""Serves the files of one restic repository, and enforces what the restic that asks for them may do.

A node is not trusted: it can add to its own volume's repository, but can neither delete nor change a file
there, and cannot name any other repository. In restic's format, the name of each file but `config` is the
SHA-256 of its content, so the gateway can verify an upload without the password.

While a backup runs, the repository has the file UNFINISHED, which lists that backup's locks. If it is still
there later, those locks are dead, and the index may lack packs that were uploaded.
"""

import asyncio
import hashlib
import json
import re
from collections import deque
from enum import Enum, auto
from http import HTTPStatus
from typing import Final

from orchestra.base.errors import OrchestraError
from orchestra.features.backups.control.destinations import BackupDestination, write_verified
from orchestra.features.backups.control.job import Traffic
from orchestra.pb.restic_v1_pb2 import RestRequest, RestResponse

UNFINISHED: Final = "unfinished"
_PATH: Final = re.compile(r"/(?:config|(?P<type>data|index|keys|locks|snapshots)/(?P<name>[0-9a-f]{64})?)")
# restic holds one lock, and a second while it renews that.
_LOCKS_MAX: Final = 16
# The gateway keeps locks in memory. restic's have about 200 bytes.
_LOCK_BYTES_MAX: Final = 16 << 10
# More would make each upload on a slow line take longer than its time-out.
_UPLOADS_MAX: Final = 2
_DEFERRED_BYTES_MIN: Final = 1 << 20


class Access(Enum):
    """The rights of one restic command."""

    # Everything but changing `config` and the keys. This is for restic on the leading master.
    FULL = auto()
    # Reading, and adding data and snapshots. This is for a backup.
    APPEND = auto()
    # Only reading. Locks stay in memory, so that a restore works with read-only credentials.
    READ = auto()


class Gateway:
    """The repository at `path` in a destination, as one restic command sees it. End with `release_locks`.

    restic sees `key_file` in place of the stored key files, so a node cannot try to guess their password.
    """

    def __init__(
        self,
        destination: BackupDestination,
        path: str,
        access: Access,
        traffic: Traffic,
        key_file: bytes,
    ) -> None:
        self._destination = destination
        self._path = path
        self._access = access
        self._traffic = traffic
        self._keys = {hashlib.sha256(key_file).hexdigest(): key_file}
        # The locks that restic has created and not yet removed, by name.
        self._locks: dict[str, bytes] = {}
        # The ID of the last snapshot that restic has written, or "".
        self.new_snapshot = ""
        self._uploads: deque[asyncio.Task[RestResponse]] = deque()

    async def handle(self, request: RestRequest) -> RestResponse:
        """Carries out a request. Raises: OrchestraError, also if the request is not allowed; OSError.

        A node's large pack is acknowledged at once, so that the next one arrives while this one is stored.
        All other requests wait for such uploads, and raise their errors. So no index names a missing pack.
        """
        is_pack = request.method == "POST" and request.path.startswith("/data/")
        is_deferred = is_pack and self._access is Access.APPEND and len(request.body) >= _DEFERRED_BYTES_MIN
        while len(self._uploads) > (_UPLOADS_MAX - 1 if is_deferred else 0):
            await self._uploads[0]
            self._uploads.popleft()
        if not is_deferred:
            return await self._carry_out(request)
        self._uploads.append(asyncio.create_task(self._carry_out(request)))
        return RestResponse(status=HTTPStatus.OK)

    async def release_locks(self) -> None:
        """Ends the uploads and removes the locks of a killed restic. Raises: OrchestraError, OSError."""
        for upload in self._uploads:
            upload.cancel()
        await asyncio.gather(*self._uploads, return_exceptions=True)
        for name in list(self._locks):
            await self._delete("locks", name)
        if self.new_snapshot and self._access is Access.APPEND:
            await self._destination.delete(f"{self._path}/{UNFINISHED}")

    async def _carry_out(self, request: RestRequest) -> RestResponse:
        method = request.method
        match = _PATH.fullmatch(request.path)
        if match is None:
            raise _refusal(request)
        file_type = match["type"] or "config"
        name = match["name"] or ""
        is_listing = file_type != "config" and not name
        if is_listing and method == "GET":
            files = [{"name": each, "size": size} for each, size in (await self._list(file_type)).items()]
            return RestResponse(status=HTTPStatus.OK, body=json.dumps(files).encode())
        if is_listing or not self._is_allowed(method, file_type, name):
            raise _refusal(request)
        if method == "POST":
            await self._write(file_type, name, request.body)
        elif method == "DELETE":
            await self._delete(file_type, name)
        else:
            return await self._read(file_type, name, request)
        return RestResponse(status=HTTPStatus.OK)

    def _is_allowed(self, method: str, file_type: str, name: str) -> bool:
        if method in ("GET", "HEAD"):
            return True
        if file_type in ("config", "keys"):
            return False
        if self._access is Access.FULL:
            return method in ("POST", "DELETE")
        if file_type == "locks":
            return len(self._locks) < _LOCKS_MAX if method == "POST" else name in self._locks
        return method == "POST" and self._access is Access.APPEND

    def _file(self, file_type: str, name: str) -> str:
        """Returns a file's path in the destination, as in a repository that restic has written directly."""
        parts = self._path, file_type, name[:2] if file_type == "data" else "", name
        return "/".join(filter(None, parts))

    def _in_memory(self, file_type: str) -> dict[str, bytes] | None:
        """Returns all files of a type, if those in the destination are hidden from this restic."""
        if file_type == "locks" and self._access is Access.READ:
            return self._locks
        return self._keys if file_type == "keys" else None

    async def _list(self, file_type: str) -> dict[str, int]:
        files = self._in_memory(file_type)
        if files is not None:
            return {name: len(content) for name, content in files.items()}
        sizes = await self._destination.sizes_below(f"{self._path}/{file_type}")
        return {path.rpartition("/")[2]: size for path, size in sizes.items()}

    async def _read(self, file_type: str, name: str, request: RestRequest) -> RestResponse:
        files = self._in_memory(file_type)
        path = self._file(file_type, name)
        if files is not None:
            content = files.get(name)
            size = None if content is None else len(content)
            if content is not None:
                content = content[request.offset :][: request.length or None]
        elif request.method == "HEAD":
            content = None
            size = await self._destination.size(path)
        else:
            content = await self._destination.read(path, request.offset, request.length)
            size = None if content is None else len(content)
            self._traffic.from_destination += size or 0
        if size is None:
            return RestResponse(status=HTTPStatus.NOT_FOUND)
        if request.method == "HEAD":
            return RestResponse(status=HTTPStatus.OK, size=size)
        is_part = request.offset or request.length
        return RestResponse(
            status=HTTPStatus.PARTIAL_CONTENT if is_part else HTTPStatus.OK, body=content or b""
        )

    async def _write(self, file_type: str, name: str, content: bytes) -> None:
        path = self._file(file_type, name)
        if (await asyncio.to_thread(hashlib.sha256, content)).hexdigest() != name:
            raise OrchestraError(f"restic has sent {path} with the wrong content")
        if file_type == "locks":
            await self._check_new_lock(name, content)
            self._locks[name] = content
        if self._access is Access.READ:
            return
        if file_type != "locks":
            read_back_bytes = await write_verified(self._destination, path, content)
            self._traffic.from_destination += read_back_bytes
        else:
            if self._access is Access.APPEND:
                await self._destination.write(f"{self._path}/{UNFINISHED}", "\n".join(self._locks).encode())
            await self._destination.write(path, content)
        self._traffic.to_destination += len(content)
        if file_type == "snapshots":
            self.new_snapshot = name

    async def _check_new_lock(self, name: str, content: bytes) -> None:
        path = self._file("locks", name)
        if len(content) > _LOCK_BYTES_MAX:
            raise OrchestraError(f"restic has sent {path} with {len(content)} bytes, which is too long")
        # By writing another process's lock again, a node would get the right to delete it.
        is_new_to_node = self._access is Access.APPEND and name not in self._locks
        if is_new_to_node and await self._destination.size(path) is not None:
            raise OrchestraError(f"restic is not allowed to replace {path}")

    async def _delete(self, file_type: str, name: str) -> None:
        if self._access is not Access.READ:
            await self._destination.delete(self._file(file_type, name))
        if file_type == "locks":
            self._locks.pop(name, None)


def _refusal(request: RestRequest) -> OrchestraError:
    return OrchestraError(f"restic is not allowed to {request.method[:10]!r} {request.path[:100]!r}")
