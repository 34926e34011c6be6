"""Gets containers, logs and usage from the leader, on behalf of one pod."""

import asyncio
import contextlib
import time
from collections.abc import AsyncGenerator, Callable
from typing import TYPE_CHECKING, Final, NamedTuple

from orchestra.aio.backoff import Backoff
from orchestra.aio.rpc.channel import open_channel
from orchestra.aio.rpc.contract import CallError, Channel, Tls
from orchestra.aio.rpc.limits import AGENT_KEEPALIVE
from orchestra.aio.rpc.services import stub
from orchestra.aio.rpc.status import from_call_error
from orchestra.aio.waiting import wait_until_set
from orchestra.base.errors import ApiError, Forbidden, Unavailable
from orchestra.pb import agent_v1_pb2 as wire
from orchestra.pb import docker_socket_v1_pb2 as pb
from orchestra_agent.features.compose.docker_socket.view import ContainerView

if TYPE_CHECKING:
    from orchestra.pb import core

_RETRY_MS: Final = (100, 3000)
# How long a request waits for the first list of containers.
_FIRST_LIST_SECONDS: Final = 5.0
_USAGE_INTERVAL_SECONDS: Final = 1.0
_USAGE_TIMEOUT_SECONDS: Final = 10.0


class Master(NamedTuple):
    """How to reach the master with which the agent has its session."""

    address: str
    tls: Tls | None


class MasterLink:
    """A connection to a master, which is open while it has a call.

    It is not the session's connection, because a client that stops reading logs could stall that.
    `master` returns None while the agent has no session.
    """

    def __init__(self, pod: "core.Pod", node: str, master: Callable[[], Master | None]) -> None:
        metadata = pod.metadata
        self._asker = wire.ContainerQuery(
            node=node, namespace=metadata.namespace, pod=metadata.name, uid=metadata.uid
        )
        self._master = master
        self._channels: dict[Master, Channel] = {}
        self._call_counts: dict[Master, int] = {}

    async def ask(self, query: pb.Query, timeout: float | None = None) -> AsyncGenerator[bytes, None]:
        """Yields the encoded answers to a query. Raises: ApiError."""
        master = self._master()
        if master is None:
            raise Unavailable("this node is not connected to the cluster's masters")
        request = wire.ContainerQuery(query=query.SerializeToString())
        request.MergeFrom(self._asker)
        if master not in self._channels:
            self._channels[master] = open_channel(master.address, keepalive=AGENT_KEEPALIVE, tls=master.tls)
        agents = stub(self._channels[master], wire.DESCRIPTOR.services_by_name["Agents"])
        call = agents.QueryContainers(request, timeout=timeout)
        self._call_counts[master] = self._call_counts.get(master, 0) + 1
        try:
            async for answer in call:
                yield answer.data
        except CallError as error:
            raise from_call_error(error, target=master.address) from None
        finally:
            call.cancel()
            self._call_counts[master] -= 1
            if not self._call_counts[master]:
                del self._call_counts[master]
                await self._channels.pop(master).close()


class ContainerFeed:
    """Keeps a pod's view current, from the pod's first request on.

    While no master answers, the view stays as it was. Without a view, requests fail: a proxy keeps its routes
    after an error, but would drop them after an empty list.
    """

    def __init__(self, link: MasterLink) -> None:
        self._link = link
        self._is_wanted = asyncio.Event()
        self.view = ContainerView()
        # Why the leader shows the pod nothing, or "".
        self.refusal = ""
        self._failure = "no master has answered yet"
        # Set, and replaced, after each change of `view` or `refusal`.
        self.changed = asyncio.Event()

    async def current(self) -> ContainerView:
        """Returns the view. Raises: Forbidden, Unavailable."""
        self._is_wanted.set()
        if not self.view.is_known:
            await wait_until_set(self.changed, _FIRST_LIST_SECONDS)
        if self.refusal:
            raise Forbidden(self.refusal)
        if not self.view.is_known:
            raise Unavailable(f"the containers are not known: {self._failure}")
        return self.view

    async def run(self) -> None:
        await self._is_wanted.wait()
        backoff = Backoff(*_RETRY_MS)
        while True:
            try:
                await self._follow(backoff)
            except Forbidden as error:
                self.refusal = error.message
                self.view.replace((), time.time_ns())
                self._notify()
            except ApiError as error:
                self._failure = error.message
            await asyncio.sleep(backoff.next_ms() / 1000)

    async def _follow(self, backoff: Backoff) -> None:
        is_first = True
        changed: list[pb.Container] = []
        async with contextlib.aclosing(self._link.ask(pb.Query(watch=True))) as answers:
            async for data in answers:
                update = pb.Update.FromString(data)
                # A part of a message would keep the whole message in memory.
                changed += (pb.Container.FromString(each.SerializeToString()) for each in update.changed)
                if update.has_more:
                    continue
                if is_first:
                    self.view.replace(changed, time.time_ns())
                else:
                    self.view.update(
                        changed, update.removed, time.time_ns(), has_lost_access=update.has_lost_access
                    )
                is_first = False
                changed = []
                self.refusal = ""
                backoff.reset()
                self._notify()

    def _notify(self) -> None:
        self.changed.set()
        self.changed = asyncio.Event()


class _UsageRound:
    def __init__(self) -> None:
        self.container_ids: set[str] = set()
        self.is_done = asyncio.Event()
        self.result: pb.UsageList | ApiError = Unavailable("the usage has not been measured")


class UsageFeed:
    """Measures the containers that a pod's requests ask for, all together and at most once a second."""

    def __init__(self, link: MasterLink) -> None:
        self._link = link
        self._next = _UsageRound()
        self._is_wanted = asyncio.Event()

    async def measure(self, container_id: str) -> pb.Usage:
        """Waits for the next measurement, which is empty unless the container runs. Raises: Unavailable."""
        pending = self._next
        pending.container_ids.add(container_id)
        self._is_wanted.set()
        await pending.is_done.wait()
        if isinstance(pending.result, ApiError):
            raise Unavailable(f"the usage is not known: {pending.result.message}")
        return pending.result.containers.get(container_id, pb.Usage())

    async def run(self) -> None:
        while True:
            await self._is_wanted.wait()
            self._is_wanted.clear()
            current, self._next = self._next, _UsageRound()
            query = pb.Query(usage=pb.UsageQuery(container_ids=current.container_ids))
            try:
                async with contextlib.aclosing(self._link.ask(query, _USAGE_TIMEOUT_SECONDS)) as answers:
                    async for data in answers:
                        current.result = pb.UsageList.FromString(data)
            except ApiError as error:
                current.result = error
            finally:
                current.is_done.set()
            await asyncio.sleep(_USAGE_INTERVAL_SECONDS)
