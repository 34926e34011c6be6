"""Copies the pieces of the built-in image registry between masters.

This module is the HTTP client for their endpoint /v2/_pieces/. That path cannot collide with a repository,
whose name cannot begin with an underscore.
"""

import asyncio
from collections.abc import AsyncGenerator, Callable, Sequence
from contextlib import aclosing
from typing import Final

from orchestra.aio.rpc.contract import Tls
from orchestra.aio.waiting import run_to_completion
from orchestra.base.errors import OrchestraError, Unavailable
from orchestra.features.registry.api.disk import RegistryDisk
from orchestra.features.registry.api.headers import MASTER_NAME_HEADER
from orchestra.images.distribution.client import download
from orchestra.images.distribution.endpoints import master_endpoint
from orchestra.images.distribution.errors import RegistryError
from orchestra.images.distribution.session import RegistrySession
from orchestra.images.oci.manifests import Descriptor

# The time limit of an upload to one master, to which one second is added for each MiB.
_UPLOAD_SECONDS: Final = 20
# The `scope` argument of a request: the access to ask a registry's token server for. Masters need none.
_NO_SCOPE: Final = ""


class PeerTransfer:
    """Sends one piece to the other masters, or fetches it from them. An instance serves one transfer.

    `name` is this master's name. `addresses` are those of all masters, including this one. `tls` returns the
    TLS settings for an address.
    """

    def __init__(
        self, disk: RegistryDisk, name: str, addresses: Sequence[str], tls: Callable[[str], Tls | None]
    ) -> None:
        self._disk = disk
        self._seen_masters = {name}
        self._sessions = [RegistrySession(master_endpoint(each, tls(each))) for each in addresses]
        self._failures: list[str] = []

    async def _ask_name(self, session: RegistrySession) -> tuple[RegistrySession, str]:
        """Asks a master for its name, and returns that with the session."""
        async with session.request("GET", session.url("_pieces/"), _NO_SCOPE) as response:
            return session, response.headers.get(MASTER_NAME_HEADER, "")

    async def _others(self) -> AsyncGenerator[RegistrySession, None]:
        """Yields a session for each other master as it answers, so that one that hangs delays no others."""
        name_requests = [asyncio.create_task(self._ask_name(each)) for each in self._sessions]
        try:
            for name_request in asyncio.as_completed(name_requests):
                try:
                    session, name = await name_request
                except RegistryError as error:
                    self._failures.append(str(error))
                    continue
                if name not in self._seen_masters:
                    self._seen_masters.add(name)
                    yield session
        finally:
            # A stopping master cancels its transfers, even during this cleanup, which must still finish.
            await run_to_completion(self._close(name_requests))

    async def _close(self, name_requests: Sequence[asyncio.Task[tuple[RegistrySession, str]]]) -> None:
        for task in name_requests:
            task.cancel()
        await asyncio.gather(*name_requests, return_exceptions=True)
        for session in self._sessions:
            await session.close()

    async def send(self, digest: str, size: int, copies: int) -> None:
        """Uploads a piece until `copies` other masters have it on disk. Raises: Unavailable, OSError."""
        async with aclosing(self._others()) as others:
            async for session in others:
                url = session.url(f"_pieces/{digest}")
                path = self._disk.path(digest)
                try:
                    async with (
                        asyncio.timeout(_UPLOAD_SECONDS + (size >> 20)),
                        session.request("PUT", url, _NO_SCOPE, body=path),
                    ):
                        copies -= 1
                except (RegistryError, TimeoutError) as error:
                    self._failures.append(str(error) or f"{session.name} is too slow")
                if not copies:
                    return
        why = "; ".join(self._failures) or "give each master an --advertise address of its own"
        raise Unavailable(f"no majority of masters has stored {digest}: {why}")

    async def fetch(self, digest: str, size: int) -> None:
        """Downloads a piece to this disk from the first master that has it. Raises: Unavailable, OSError."""
        disk = self._disk
        async with aclosing(self._others()) as others:
            async for session in others:
                draft = await disk.run(disk.draft)
                url = session.url(f"_pieces/{digest}")
                try:
                    piece = Descriptor(media_type="", digest=digest, size=size)
                    async with aclosing(download(session, url, _NO_SCOPE, piece, offset=0)) as chunks:
                        async for chunk in chunks:
                            await disk.run(draft.append, chunk)
                    await disk.run(disk.commit, draft, digest)
                    return
                except OrchestraError as error:
                    self._failures.append(str(error))
                finally:
                    await disk.run(draft.discard)
        what = f"no running master has {digest}: start the others, or push the image again"
        raise Unavailable("; ".join((what, *self._failures)))
