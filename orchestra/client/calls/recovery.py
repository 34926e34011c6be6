"""The client's calls that list and restore the cluster's own backups, which `recovery_v1.proto` documents."""

import asyncio
import time
from collections.abc import AsyncGenerator, Callable
from typing import TYPE_CHECKING, Final, cast

from orchestra.aio.rpc.contract import CallError
from orchestra.aio.rpc.services import stub
from orchestra.base.errors import DeadlineExceeded, Unavailable
from orchestra.client.connection import Connection, Endpoint
from orchestra.pb import recovery_v1_pb2 as pb

if TYPE_CHECKING:
    from orchestra.pb.recovery_v1_pb2_grpc import RecoveryAsyncStub

# The leader may have to download several backups' files over a slow line.
_LIST_SECONDS: Final = 1800.0
_POLL_SECONDS: Final = 0.3
# How long a restore is followed while no master answers.
_OUTAGE_SECONDS: Final = 120.0


def _recovery(endpoint: Endpoint) -> "RecoveryAsyncStub":
    service = pb.DESCRIPTOR.services_by_name["Recovery"]
    return cast("RecoveryAsyncStub", stub(endpoint.channel, service, endpoint.metadata))


def _selection(name: str, path: str, namespace: str, at: int, series: str) -> pb.Selection:
    encoded = path.encode(errors="surrogateescape")
    return pb.Selection(name=name, path=encoded, namespace=namespace, at=at, series=series)


class RecoveryCalls:
    """The methods of `Client.backups` that need masters of 0.8.0 or newer, and the role cluster-admin.

    `name` is an application, a Compose project, a namespace or a volume, and `path` a file or a folder in it.
    `at` is a Unix time, or 0 for the last good backup.
    """

    _connection: Connection

    async def list(
        self, name: str = "", path: str = "", *, namespace: str = "", at: int = 0, series: str = ""
    ) -> pb.Listing:
        """Returns the backups of some data or of all, or with a path the files there."""
        request = _selection(name, path, namespace, at, series)
        return await self._connection.unary(
            lambda each: _recovery(each).List, request, write=False, timeout=_LIST_SECONDS
        )

    async def read(
        self, name: str, path: str = "", *, namespace: str = "", at: int = 0, series: str = ""
    ) -> AsyncGenerator[pb.Chunk, None]:
        """Yields a tar archive in which the file or the folder has the name "restored"."""
        endpoint = await self._connection.endpoint(self._connection.attempts())
        call = _recovery(endpoint).Read(_selection(name, path, namespace, at, series))
        endpoint.call_began()
        try:
            async for chunk in call:
                yield chunk
        except CallError as error:
            raise self._connection.api_error(error) from None
        finally:
            call.cancel()
            endpoint.call_ended()

    async def start_restore(
        self,
        name: str = "",
        path: str = "",
        *,
        namespace: str = "",
        at: int = 0,
        series: str = "",
        to_namespace: str = "",
        to_node: str = "",
        storage_class: str = "",
        allow_empty: bool = False,
        force: bool = False,
    ) -> str:
        """Starts a restore as `orchestra backup restore` does, and returns its ID."""
        request = pb.RestoreRequest(
            selection=_selection(name, path, namespace, at, series),
            to_namespace=to_namespace,
            to_node=to_node,
            storage_class=storage_class,
            allow_empty=allow_empty,
            force=force,
        )
        return (await self._connection.unary(lambda each: _recovery(each).Restore, request, write=True)).id

    async def wait_for_restore(
        self, restore: str, on_update: Callable[[pb.Run], None] | None = None
    ) -> pb.Run:
        """Returns a restore once it has ended. `on_update` gets its step, and each of its lines once.

        Raises: NotFound if another master leads by now, which has ended the restore.
        """
        whole = pb.Run()
        answered_at = time.monotonic()
        while True:
            request = pb.RunRequest(id=restore, skipped_lines=len(whole.lines))
            try:
                run = await self._connection.unary(lambda each: _recovery(each).GetRun, request, write=False)
            except (Unavailable, DeadlineExceeded):
                if time.monotonic() > answered_at + _OUTAGE_SECONDS:
                    raise
            else:
                answered_at = time.monotonic()
                whole.MergeFrom(run)
                if on_update:
                    on_update(run)
                if run.has_ended:
                    return whole
            await asyncio.sleep(_POLL_SECONDS)

    async def cancel_restore(self, restore: str) -> None:
        """Stops a restore. The data that it has not replaced yet stays as it is."""
        await self._connection.unary(
            lambda each: _recovery(each).CancelRun, pb.RunRequest(id=restore), write=False
        )
