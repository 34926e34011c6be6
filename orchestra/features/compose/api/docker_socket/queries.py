"""Answers the agents' calls of QueryContainers. The pod's rights are checked again before each message."""

import asyncio
import contextlib
from collections.abc import AsyncGenerator, Iterable, Iterator, Mapping
from typing import Final

from orchestra.aio.time_slicing import yield_if_due
from orchestra.api.requests.pod_streams import PodStreams
from orchestra.base.errors import BadRequest, Forbidden, NotFound, TooManyRequests
from orchestra.control.agents.hub import AgentHub
from orchestra.control.agents.requests.relays import RELAYS_MAX
from orchestra.features.compose.api.docker_socket.index import (
    ContainerIndex,
    IndexedContainer,
    IndexedNamespace,
)
from orchestra.features.compose.api.docker_socket.rights import SocketRights
from orchestra.pb import PARSE_ERRORS
from orchestra.pb import agent_v1_pb2 as agent
from orchestra.pb import api_v1_pb2 as api
from orchestra.pb import docker_socket_v1_pb2 as pb
from orchestra.security.access.filters.gate import Gate

# The size of all containers that one pod sees. Further namespaces are left out.
_VISIBLE_BYTES_MAX: Final = 16 << 20
_MESSAGE_BYTES: Final = 256 << 10
# The other relays stay free for users' logs and commands.
_LOGS_MAX: Final = RELAYS_MAX // 2
_USAGE_CONTAINERS_MAX: Final = 1024
# How often the rights of a quiet stream are checked.
_RECHECK_SECONDS: Final = 0.5
_NO_CONTAINERS: Final = IndexedNamespace({}, 0)


class ContainerQueries:
    """It lives as long as the master, and has an index while the master leads and a call is open."""

    def __init__(self, gate: Gate, pod_streams: PodStreams) -> None:
        self._gate = gate
        self._pod_streams = pod_streams
        self._indexes: dict[AgentHub, ContainerIndex] = {}
        self._call_counts: dict[AgentHub, int] = {}
        self._log_count = 0

    async def answer(
        self, hub: AgentHub, request: agent.ContainerQuery
    ) -> AsyncGenerator[agent.ContainerAnswer, None]:
        """Yields the answers to a query. Raises: ApiError."""
        try:
            query = pb.Query.FromString(request.query)
        except PARSE_ERRORS:
            raise BadRequest("the query cannot be decoded") from None
        rights = await SocketRights.open(self._gate, hub.informers, hub.objects.guarded_store, request)
        with self._index(hub) as index:
            match query.WhichOneof("what"):
                case "watch":
                    answers = _watch(index, rights, request.namespace)
                case "log":
                    answers = self._log(index, rights, query.log)
                case "usage":
                    answers = _usage(index, rights, query.usage)
                case _:
                    raise BadRequest("this master does not know the query: upgrade it")
            async with contextlib.aclosing(answers):
                async for data in answers:
                    yield agent.ContainerAnswer(data=data)

    @contextlib.contextmanager
    def _index(self, hub: AgentHub) -> Iterator[ContainerIndex]:
        if hub not in self._indexes:
            self._indexes[hub] = ContainerIndex(hub)
        self._call_counts[hub] = self._call_counts.get(hub, 0) + 1
        try:
            yield self._indexes[hub]
        finally:
            self._call_counts[hub] -= 1
            if not self._call_counts[hub]:
                del self._call_counts[hub]
                self._indexes.pop(hub).close()

    async def _log(
        self, index: ContainerIndex, rights: SocketRights, query: pb.LogQuery
    ) -> AsyncGenerator[bytes, None]:
        await index.refresh()
        found = index.find(query.container_id)
        if found is None or not rights.may_list(found.container.namespace):
            raise NotFound(f"No such container: {query.container_id[:64]}")
        namespace = found.container.namespace

        def check() -> None:
            rights.check()
            if not (rights.may_list(namespace) and rights.may_read_log(namespace, found.pod)):
                raise Forbidden(
                    f'the user who has deployed this container may not read logs in "{namespace}"'
                )

        check()
        if self._log_count >= _LOGS_MAX:
            raise TooManyRequests(f"the cluster's containers already read {_LOGS_MAX} logs")
        request = api.LogRequest(namespace=namespace, pod=found.pod, options=query.options)
        request.options.container = found.container.name_in_pod
        self._log_count += 1
        chunks = self._pod_streams.log(request)
        reading = asyncio.ensure_future(anext(chunks, None))
        try:
            while True:
                await asyncio.wait([reading], timeout=_RECHECK_SECONDS)
                check()
                if reading.done():
                    if (chunk := reading.result()) is None:
                        return
                    yield chunk
                    reading = asyncio.ensure_future(anext(chunks, None))
        finally:
            self._log_count -= 1
            reading.cancel()
            await asyncio.gather(reading, return_exceptions=True)
            await chunks.aclose()


async def _watch(
    index: ContainerIndex, rights: SocketRights, own_namespace: str
) -> AsyncGenerator[bytes, None]:
    sent: Mapping[str, IndexedNamespace] | None = None
    while True:
        await index.refresh()
        seen = index.changed
        rights.check()
        visible = _visible(index.namespaces, rights, own_namespace)
        changed: list[pb.Container] = []
        last = pb.Update()
        for name in {*visible, *(sent or ())}:
            old = (sent or {}).get(name, _NO_CONTAINERS).containers
            new = visible.get(name, _NO_CONTAINERS).containers
            if old is not new:
                changed += (each.container for key, each in new.items() if old.get(key) != each)
                last.removed.extend(old.keys() - new.keys())
                last.has_lost_access |= name not in visible and not rights.may_list(name)
                await yield_if_due()
        if sent is None or changed or last.removed:
            for update in _split(changed, last):
                yield update.SerializeToString()
        sent = visible
        await index.wait_for_change(seen, _RECHECK_SECONDS)


def _visible(
    namespaces: Mapping[str, IndexedNamespace], rights: SocketRights, own_namespace: str
) -> dict[str, IndexedNamespace]:
    """Returns the readable namespaces. At the limit, the pod's own and the small ones come first."""
    visible = {}
    size = 0
    readable = filter(rights.may_list, namespaces)
    for name in sorted(readable, key=lambda name: (name != own_namespace, namespaces[name].size_bytes)):
        size += namespaces[name].size_bytes
        if size > _VISIBLE_BYTES_MAX:
            break
        found = namespaces[name]
        if denied := {each for each in found.secrets if not rights.may_read_secret(name, each)}:
            containers = {key: each for key, each in found.containers.items() if each.secret not in denied}
            found = found._replace(containers=containers)
        visible[name] = found
    return visible


def _split(changed: Iterable[pb.Container], last: pb.Update) -> Iterator[pb.Update]:
    """Yields the messages of one update, which ends with `last`."""
    batch: list[pb.Container] = []
    size = 0
    for container in changed:
        if size >= _MESSAGE_BYTES:
            yield pb.Update(changed=batch, has_more=True)
            batch = []
            size = 0
        batch.append(container)
        size += container.ByteSize()
    last.changed.extend(batch)
    yield last


async def _usage(
    index: ContainerIndex, rights: SocketRights, query: pb.UsageQuery
) -> AsyncGenerator[bytes, None]:
    await index.refresh()
    rights.check()
    wanted = set(query.container_ids[:_USAGE_CONTAINERS_MAX])
    found: list[IndexedContainer] = []
    for name, namespace in index.namespaces.items():
        if rights.may_list(name):
            found += (namespace.containers[key] for key in wanted & namespace.containers.keys())
    by_node: dict[str, list[pb.Container]] = {}
    for each in found:
        by_node.setdefault(each.node, []).append(each.container)
    usages = await asyncio.gather(*(index.usage.of(node, containers) for node, containers in by_node.items()))
    yield pb.UsageList(
        containers={key: each for usage in usages for key, each in usage.items()}
    ).SerializeToString()
