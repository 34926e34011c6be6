"""The endpoints of Docker's API that a pod gets. Every other request is refused."""

import asyncio
import os
import re
import time
from collections import Counter
from collections.abc import AsyncGenerator, Awaitable, Callable
from typing import Final

import orchestra
from orchestra.aio.time_slicing import yield_if_due
from orchestra.aio.waiting import wait_until_set
from orchestra.base.errors import BadRequest, Forbidden, NotFound, TooManyRequests, Unavailable
from orchestra.base.units import NS_PER_SECOND
from orchestra.objects.pods.dns import DEFAULT_DOMAIN, hostname_of
from orchestra.objects.pods.isolation import DOCKER_SOCKET
from orchestra.objects.query_parameters import Query
from orchestra.pb import api_v1_logs_pb2 as logs
from orchestra.pb import core
from orchestra.pb import docker_socket_v1_pb2 as pb
from orchestra_agent.features.compose.docker_socket import documents, parameters
from orchestra_agent.features.compose.docker_socket.feeds import ContainerFeed, MasterLink, UsageFeed
from orchestra_agent.features.compose.docker_socket.log_frames import STDERR, STDOUT, LogFramer
from orchestra_agent.features.compose.docker_socket.parameters import Filters
from orchestra_agent.features.compose.docker_socket.replies import API_VERSION, JSON, Reply, Throttle, encode
from orchestra_agent.features.compose.docker_socket.view import ContainerView, Event
from orchestra_agent.node import facts
from orchestra_agent.server.http.messages import PLAIN_TEXT, Request

# The release of Docker that introduced API_VERSION. Clients compare it with the releases that they support.
_ENGINE_VERSION: Final = "28.0.0"
_API_VERSION_MIN: Final = "1.24"
_VERSION_PREFIX: Final = re.compile(r"^/v[0-9.]+(?=/)")
_LOGS_MAX: Final = 128
# How many documents may be in memory for a pod's clients to read.
_DOCUMENTS_MAX: Final = 4
# Costs for the `Throttle`. Opening a log makes the leader read the store and call a node.
_LOG_COST: Final = 20
_LINE_COST: Final = 1 / 100
_EVENT_COST: Final = 1 / 4
# For testing one container against one value of a filter.
_MATCH_COST: Final = 1 / 50

# Takes the reply, the query and the path's variable part.
_Handler = Callable[[Reply, Query, str], Awaitable[None]]
# Takes the view, the query and the path's variable part.
_Renderer = Callable[[ContainerView, Query, str], Awaitable[object]]


class Endpoints:
    """Answers the requests of one pod."""

    def __init__(
        self,
        pod: core.Pod,
        node: str,
        containers: ContainerFeed,
        usage: UsageFeed,
        log_link: MasterLink,
        throttle: Throttle,
    ) -> None:
        self._uid = pod.metadata.uid
        volume = pod.metadata.annotations[DOCKER_SOCKET]
        # The names of the pod's containers that may be asking.
        self._askers = {
            each.name
            for each in (*pod.spec.initContainers, *pod.spec.containers)
            if any(mount.name == volume for mount in each.volumeMounts)
        }
        self._hostname = os.uname().nodename if pod.spec.hostNetwork else hostname_of(pod, DEFAULT_DOMAIN)
        self._node = node
        self._machine = facts.system_info(isolation="")
        self._containers = containers
        self._usage = usage
        self._log_link = log_link
        self._throttle = throttle
        self._log_count = 0
        self._rendering = asyncio.Semaphore(_DOCUMENTS_MAX)
        self._handlers: dict[str, _Handler] = {
            "/_ping": self._ping,
            "/version": self._version,
            "/info": self._document(self._info),
            "/events": self._events,
            "/containers/json": self._document(self._list_containers),
            "/containers/(/?[^/]+)/json": self._document(self._inspect_container),
            "/containers/(/?[^/]+)/logs": self._logs,
            "/containers/(/?[^/]+)/stats": self._stats,
            "/networks/?": self._document(self._list_networks),
            "/networks/([^/]+)": self._document(self._inspect_network),
            "/images/json": self._document(self._list_images),
            "/images/(.+)/json": self._document(self._inspect_image),
        }

    async def answer(self, request: Request, reply: Reply) -> None:
        """Sends the response to a request. Raises: ApiError, OSError."""
        path = _VERSION_PREFIX.sub("", request.path)
        if request.method == "GET" or (request.method, path) == ("HEAD", "/_ping"):
            for pattern, handler in self._handlers.items():
                if found := re.fullmatch(pattern, path):
                    await handler(reply, request.query, "".join(found.groups()))
                    return
        raise Forbidden(
            f"{request.method[:16]} {path[:256]} is not available: this socket belongs to Orchestra, which "
            "serves only containers, their logs, stats and events, networks and images, and only for reading"
        )

    def _document(self, render: _Renderer) -> _Handler:
        async def handle(reply: Reply, query: Query, reference: str) -> None:
            await self._containers.current()
            async with self._rendering:
                # The wait may have been long.
                view = await self._containers.current()
                await self._throttle.spend(len(view.containers) * _MATCH_COST / 10)
                await reply.send(encode(await render(view, query, reference)))

        return handle

    def _find(self, view: ContainerView, reference: str) -> pb.Container:
        in_pod = (each for each in view.containers.values() if each.pod_uid == self._uid)
        own = next((each for each in in_pod if each.name_in_pod in self._askers), None)
        return view.find(reference, own, self._hostname)

    async def _matching(self, view: ContainerView, filters: Filters[pb.Container]) -> list[pb.Container]:
        """Returns the containers that pass the filters, the newest first."""
        await self._throttle.spend(len(view.containers) * filters.weight * _MATCH_COST)
        found = []
        for each in sorted(view.containers.values(), key=lambda each: (-each.created, each.name)):
            await yield_if_due()
            if filters.accept(each):
                found.append(each)
        return found

    # -- the engine ------------------------------------------------------------------------------------

    async def _ping(self, reply: Reply, query: Query, _: str) -> None:
        await reply.send(b"OK", PLAIN_TEXT)

    async def _version(self, reply: Reply, query: Query, _: str) -> None:
        details = {
            "ApiVersion": API_VERSION,
            "MinAPIVersion": _API_VERSION_MIN,
            "Os": "linux",
            "Arch": self._machine.architecture,
            "KernelVersion": self._machine.kernelVersion,
        }
        version = {
            "Platform": {"Name": f"Orchestra {orchestra.__version__}"},
            "Components": [{"Name": "Engine", "Version": _ENGINE_VERSION, "Details": details}],
            "Version": _ENGINE_VERSION,
        }
        await reply.send(encode(version | details))

    async def _info(self, view: ContainerView, query: Query, _: str) -> object:
        states = Counter(each.state for each in view.containers.values())
        return {
            "ID": f"orchestra-{self._node}",
            "Name": self._node,
            "Containers": len(view.containers),
            "ContainersRunning": states["running"],
            "ContainersPaused": states["paused"],
            "ContainersStopped": len(view.containers) - states["running"] - states["paused"],
            "Images": len({each.image_id for each in view.containers.values() if each.image_id}),
            "SystemTime": documents.format_ns(time.time_ns()),
            "LoggingDriver": "json-file",
            "KernelVersion": self._machine.kernelVersion,
            "OperatingSystem": self._machine.osImage,
            "OSType": "linux",
            "Architecture": os.uname().machine,
            "NCPU": facts.cpu_count(),
            "MemTotal": facts.memory_bytes(),
            "Labels": [],
            "ServerVersion": _ENGINE_VERSION,
            "Swarm": {"NodeID": "", "NodeAddr": "", "LocalNodeState": "inactive", "ControlAvailable": False},
            "Warnings": ["WARNING: This is Orchestra, which serves only the read-only part of Docker's API"],
        }

    async def _events(self, reply: Reply, query: Query, _: str) -> None:
        filters = Filters(query, parameters.EVENT_FILTERS)
        since_ns = parameters.time_ns(query, "since")
        until_ns = parameters.time_ns(query, "until")
        view = await self._containers.current()
        first = view.first_event_since(since_ns) if since_ns or until_ns else view.next_event
        await reply.stream(self._follow_events(view, first, filters, until_ns), JSON, is_endless=True)

    async def _follow_events(
        self, view: ContainerView, number: int, filters: Filters[Event], until_ns: int
    ) -> AsyncGenerator[bytes, None]:
        """Ends if the client has missed events, so that it connects again and lists the containers."""
        while (events := view.events_from(number)) is not None:
            changed = self._containers.changed
            is_refused = bool(self._containers.refusal)
            number += len(events)
            for event in events:
                await self._throttle.spend(_EVENT_COST + filters.weight * _MATCH_COST)
                if not 0 < until_ns < event.time_ns and filters.accept(event):
                    yield encode(documents.event_message(event))
            if is_refused or 0 < until_ns < time.time_ns():
                return
            await wait_until_set(changed, _seconds_until(until_ns))

    # -- containers ------------------------------------------------------------------------------------

    async def _list_containers(self, view: ContainerView, query: Query, _: str) -> object:
        filters = Filters(query, parameters.CONTAINER_FILTERS)
        limit = max(0, query.number("limit") or 0)
        found = await self._matching(view, filters)
        if not (parameters.flag(query, "all") or limit or "status" in filters.values):
            found = [each for each in found if each.state in ("running", "paused", "restarting")]
        now = time.time_ns() // NS_PER_SECOND
        summaries = []
        for each in found[: limit or None]:
            await yield_if_due()
            summaries.append(documents.container_summary(each, now))
        return summaries

    async def _inspect_container(self, view: ContainerView, query: Query, reference: str) -> object:
        return documents.container_details(self._find(view, reference))

    async def _logs(self, reply: Reply, query: Query, reference: str) -> None:
        container = self._find(await self._containers.current(), reference)
        streams = [
            number
            for number, name in ((STDOUT, "stdout"), (STDERR, "stderr"))
            if parameters.flag(query, name)
        ]
        if not streams:
            raise BadRequest("Bad parameters: you must choose at least one stream")
        until_ns = parameters.time_ns(query, "until")
        options = _log_options(query, until_ns)
        framer = LogFramer(
            streams,
            documents.format_ns(until_ns) if until_ns else "",
            timestamps=parameters.flag(query, "timestamps"),
            tty=container.tty,
        )
        content_type = f"application/vnd.docker.{'raw' if container.tty else 'multiplexed'}-stream"
        if not container.started:
            await reply.send(b"", content_type)
            return
        if self._log_count >= _LOGS_MAX:
            raise TooManyRequests(f"this container already reads {_LOGS_MAX} logs")
        self._log_count += 1
        chunks = self._log_link.ask(pb.Query(log=pb.LogQuery(container_id=container.id, options=options)))
        try:
            await self._throttle.spend(_LOG_COST)
            # An error comes in place of the first chunk, and decides the response's status.
            first = await anext(chunks, b"")
            frames = self._frames(first, chunks, framer, until_ns if options.follow else 0)
            await reply.stream(frames, content_type, is_endless=options.follow)
        finally:
            self._log_count -= 1
            await chunks.aclose()

    async def _frames(
        self, first: bytes, chunks: AsyncGenerator[bytes, None], framer: LogFramer, until_ns: int
    ) -> AsyncGenerator[bytes, None]:
        encoded: bytes | None = first
        while encoded is not None and not framer.has_ended:
            chunk = logs.LogChunk.FromString(encoded)
            await self._throttle.spend((1 + chunk.data.count(b"\n")) * _LINE_COST + len(encoded) / (64 << 10))
            yield framer.render(chunk)
            try:
                async with asyncio.timeout(_seconds_until(until_ns)):
                    encoded = None if framer.has_ended else await anext(chunks, None)
            except TimeoutError:
                return

    async def _stats(self, reply: Reply, query: Query, reference: str) -> None:
        view = await self._containers.current()
        container = self._find(view, reference)
        if parameters.flag(query, "stream", default=True):
            await reply.stream(self._follow_stats(view, container.id), JSON, is_endless=True)
            return
        previous = pb.Usage()
        usage = await self._usage.measure(container.id)
        if usage.read_ns and not parameters.flag(query, "one-shot"):
            previous, usage = usage, await self._usage.measure(container.id)
        await reply.send(encode(documents.container_stats(container, usage, previous)))

    async def _follow_stats(self, view: ContainerView, container_id: str) -> AsyncGenerator[bytes, None]:
        previous = pb.Usage()
        while container_id in view.containers:
            try:
                usage = await self._usage.measure(container_id)
            except Unavailable:
                # The stream outlasts a change of the leader.
                continue
            if (container := view.containers.get(container_id)) is not None:
                yield encode(documents.container_stats(container, usage, previous))
            previous = usage

    # -- networks and images, of which a pod sees those of its visible containers -------------------------

    async def _list_networks(self, view: ContainerView, query: Query, _: str) -> object:
        filters = Filters(query, parameters.NETWORK_FILTERS)
        networks = _members_by_network(view)
        await self._throttle.spend((len(view.containers) + len(networks) * filters.weight) * _MATCH_COST)
        return [
            documents.network_details(name, members, with_containers=False)
            for name, members in sorted(networks.items())
            if filters.accept(name)
        ]

    async def _inspect_network(self, view: ContainerView, query: Query, reference: str) -> object:
        networks = _members_by_network(view)
        await self._throttle.spend(len(view.containers) * _MATCH_COST)
        by_id = [name for name in networks if documents.network_id(name).startswith(reference)]
        if reference not in networks and len(by_id) != 1:
            raise NotFound(f"network {reference} not found")
        name = reference if reference in networks else by_id[0]
        return documents.network_details(name, networks[name], with_containers=True)

    async def _list_images(self, view: ContainerView, query: Query, _: str) -> object:
        users: dict[str, list[pb.Container]] = {}
        for each in await self._matching(view, Filters(query, parameters.IMAGE_FILTERS)):
            if each.image_id:
                users.setdefault(each.image_id, []).append(each)
        return [documents.image_summary(each) for each in users.values()]

    async def _inspect_image(self, view: ContainerView, query: Query, reference: str) -> object:
        await self._throttle.spend(len(view.containers) * _MATCH_COST)
        users = [
            each
            for each in view.containers.values()
            if each.image_id and parameters.runs_image(each, reference)
        ]
        if not users:
            raise NotFound(f"No such image: {reference}")
        # A tag may stand for several images, of which Docker would have the newest.
        newest = max(users, key=lambda each: each.created)
        return documents.image_details([each for each in users if each.image_id == newest.image_id])


def _seconds_until(time_ns: int) -> float | None:
    return (time_ns - time.time_ns()) / NS_PER_SECOND if time_ns else None


def _log_options(query: Query, until_ns: int) -> logs.LogOptions:
    follows = parameters.flag(query, "follow") and not 0 < until_ns < time.time_ns()
    options = logs.LogOptions(follow=follows, as_records=True, all_runs=True)
    if re.fullmatch("[0-9]{1,18}", query.text("tail")):
        options.tail_lines = int(query.text("tail"))
    if since_ns := parameters.time_ns(query, "since"):
        options.since_time.seconds, options.since_time.nanos = divmod(since_ns, NS_PER_SECOND)
    return options


def _members_by_network(view: ContainerView) -> dict[str, list[pb.Container]]:
    networks: dict[str, list[pb.Container]] = {}
    for container in view.containers.values():
        for name in container.networks:
            networks.setdefault(name, []).append(container)
    return networks
