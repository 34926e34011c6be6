"""Reads the changes of all keys from an external etcd cluster, and resumes when the watch stream breaks."""

import asyncio
from collections.abc import Awaitable, Callable, Sequence
from typing import Any, Final, TypeVar

from orchestra.aio.rpc.contract import Call, CallError
from orchestra.base.log import get_logger
from orchestra.pb import etcd_rpc_pb2 as rpc
from orchestra.store.kv.contract import StoreUnavailable
from orchestra.store.kv.etcd import messages
from orchestra.store.kv.etcd.connection import EtcdConnection, EtcdEndpoint
from orchestra.store.kv.etcd.errors import cause
from orchestra.store.mvcc.errors import Compacted
from orchestra.store.mvcc.model import Event

log = get_logger("store.etcd.watch")

Answer = TypeVar("Answer")

# The timeout for opening a stream, until etcd confirms the watch.
OPEN_SECONDS: Final = 3.0


class ChangeStream:
    """The events of all keys from `next_revision` on, for one reader.

    A broken gRPC call is resumed without gaps or duplicates, at another etcd member if there is one.
    Cancelling a read loses no event. The stream buffers at most one incomplete revision and one response of
    etcd. A response has up to about 1.5 MiB of new values, plus the previous value (`prev_kv`) of each key.

    on_header: called with the header of each response.
    """

    def __init__(
        self, connection: EtcdConnection, start_revision: int, on_header: Callable[[rpc.ResponseHeader], None]
    ) -> None:
        self._connection = connection
        self._next = start_revision
        self._on_header = on_header
        # The open gRPC call, if any, and the etcd member to which the latest call went.
        self._call: Call | None = None
        self._endpoint: EtcdEndpoint | None = None
        # The events received so far of a revision that etcd has split over several responses.
        self._incomplete: list[Event] = []
        self._backoff = connection.backoff()
        self._closed = asyncio.Event()
        # True from a failure until the next success, so that an outage is logged only once.
        self._broken = False
        # Whether `close` or `restart` has cancelled the call. Its error is then not a failure of etcd.
        self._is_cancelled = False

    @property
    def next_revision(self) -> int:
        """Every event before this revision has been returned."""
        return self._next

    async def open(self) -> None:
        """Returns once etcd has confirmed the watch. Raises the same errors as `read`."""
        await self._retry(self._confirm_open)

    async def read(self) -> Sequence[Event]:
        """Returns all events of the next one or more revisions, or nothing after `close`.

        Raises: Compacted if etcd no longer has them; StoreUnavailable if the EtcdConnection was closed.
        """
        return await self._retry(self._receive) or ()

    async def _retry(self, step: Callable[[], Awaitable[Answer | None]]) -> Answer | None:
        """Repeats a step until its result is truthy, and opens a new gRPC call whenever one breaks.

        Returns None after `close`.
        """
        while not self._closed.is_set():
            self._connection.check_open()
            try:
                if self._call is None:
                    await self._open()
                result = await step()
                if result:
                    self._broken = False
                    self._backoff.reset()
                    return result
            except (CallError, StoreUnavailable, TimeoutError) as error:
                if self._is_cancelled or self._connection.closed:
                    self._discard_call()
                else:
                    await self._back_off(error)
            except asyncio.CancelledError:
                self._discard_call()
                raise
        return None

    async def _confirm_open(self) -> bool:
        """The step for `open`. It has nothing to do, because `_retry` first ensures that a call is open."""
        return True

    async def _open(self) -> None:
        endpoint = self._endpoint = await self._connection.reachable_endpoint()
        self._incomplete = []
        await endpoint.login.ensure_logged_in(endpoint.auth, OPEN_SECONDS)
        # `Any`, because this method is annotated with grpcio's types but returns Orchestra's own `Call`.
        watch: Any = endpoint.watch.Watch
        # This metadata has the token, and makes the call fail if the member has no Raft leader.
        call: Call = watch(metadata=endpoint.login.metadata_requiring_leader)
        self._call = call
        # In etcd's API, this key and range end select all keys.
        create = rpc.WatchCreateRequest(
            key=b"\0", range_end=b"\0", start_revision=self._next, prev_kv=True, fragment=True
        )
        async with asyncio.timeout(OPEN_SECONDS):
            await call.write(rpc.WatchRequest(create_request=create))
            response = await call.read()
        self._check(response)

    async def _receive(self) -> Sequence[Event]:
        assert self._call is not None
        response = await self._call.read()
        self._check(response)
        assert isinstance(response, rpc.WatchResponse)
        self._incomplete += [
            messages.event(event) for event in response.events if event.kv.mod_revision >= self._next
        ]
        if not self._incomplete:
            return ()
        events = self._incomplete
        self._incomplete = []
        if response.fragment:
            # The next response may contain more events of the last revision, so hold those back.
            last_revision = events[-1].kv.mod_revision
            split = next(
                index for index, event in enumerate(events) if event.kv.mod_revision == last_revision
            )
            self._incomplete = events[split:]
            events = events[:split]
        if events:
            self._next = events[-1].kv.mod_revision + 1
        return events

    def _check(self, response: object) -> None:
        """Checks that a response does not end the watch, and passes its header to `on_header`.

        Raises: Compacted; StoreUnavailable when etcd has ended the watch for another reason.
        """
        if not isinstance(response, rpc.WatchResponse):
            raise StoreUnavailable("etcd has ended the stream")
        if response.compact_revision:
            self._discard_call()
            raise Compacted(response.compact_revision)
        if response.canceled:
            # If the reason is an outdated token, the next call logs in again.
            self._connection.login.invalidate_if_stale(response.cancel_reason)
            raise StoreUnavailable(
                f"etcd has canceled the watch: {response.cancel_reason or 'no reason given'}"
            )
        self._on_header(response.header)

    async def _back_off(self, error: Exception) -> None:
        """After a failure: switches to the next member, and waits for the back-off or for `close`."""
        if self._endpoint is not None:
            self._connection.failed(self._endpoint)
        self._discard_call()
        wait_ms = self._backoff.next_ms()
        if not self._broken:
            why = cause(error) if isinstance(error, CallError) else str(error)
            address = self._endpoint.address if self._endpoint else ""
            log.info("the watch stream has broken, resuming it", etcd=address, why=why)
        self._broken = True
        try:
            async with asyncio.timeout(wait_ms / 1000):
                await self._closed.wait()
        except TimeoutError:
            pass

    def _discard_call(self) -> None:
        if self._call is not None:
            self._call.cancel()
        self._call = None
        self._is_cancelled = False
        self._incomplete = []

    def restart(self) -> None:
        """Drops the gRPC call, for example a stalled one. Reading resumes at another member, if any."""
        if self._endpoint is not None:
            self._connection.failed(self._endpoint)
        self._cancel_call()

    def close(self) -> None:
        """Ends the stream and a waiting read."""
        self._closed.set()
        self._cancel_call()

    def _cancel_call(self) -> None:
        if self._call is not None:
            self._is_cancelled = True
            self._call.cancel()
