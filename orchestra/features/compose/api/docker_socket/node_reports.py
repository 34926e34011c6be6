"""Asks nodes for what a pod's status lacks: the labels and ports of its images, and its usage.

The answers are cached, so a node's work does not grow with the number of sockets or of their requests.
"""

import asyncio
from collections import Counter
from collections.abc import Collection
from contextlib import aclosing
from typing import Final, NamedTuple

from orchestra.api.requests.pod_streams import open_stream
from orchestra.base.errors import ApiError
from orchestra.base.log import get_logger
from orchestra.base.units import NS_PER_SECOND
from orchestra.control.agents.hub import AgentHub
from orchestra.objects.kinds import NODE
from orchestra.pb import agent_v1_pb2 as agent
from orchestra.pb import docker_socket_v1_pb2 as pb
from orchestra.pb import images_v1_pb2 as images
from orchestra.pb import streams_v1_pb2 as streams

log = get_logger("docker-socket")

_IMAGES_SECONDS: Final = 2.0
# After a failure a node is not asked for this long, because all sockets wait for its answer.
_FAILURE_PAUSE_SECONDS: Final = 10.0
_IMAGES_CACHED_MAX: Final = 4096
_IMAGES_PER_REQUEST_MAX: Final = 64
_USAGE_AGE_NS_MAX: Final = NS_PER_SECOND * 9 // 10


class ImageKey(NamedTuple):
    # A node describes only the images of its own pods.
    node: str
    image_id: str


class NodeImages:
    """The details of the images that Compose containers run."""

    def __init__(self, hub: AgentHub) -> None:
        self._hub = hub
        # The oldest first.
        self._details: dict[ImageKey, pb.ImageDetails] = {}
        self._paused_until: dict[str, float] = {}

    def get(self, key: ImageKey) -> pb.ImageDetails | None:
        return self._details.get(key)

    async def fetch(self, keys: Collection[ImageKey]) -> None:
        """Asks for the images that are not known yet. Those of a node that does not answer stay unknown."""
        now = asyncio.get_running_loop().time()
        self._paused_until = {node: at for node, at in self._paused_until.items() if at > now}
        missing: dict[str, list[str]] = {}
        for key in keys:
            if key not in self._details and key.node not in self._paused_until:
                missing.setdefault(key.node, []).append(key.image_id)
        while len(self._details) > _IMAGES_CACHED_MAX:
            del self._details[next(iter(self._details))]
        await asyncio.gather(
            *(self._ask(node, ids[:_IMAGES_PER_REQUEST_MAX]) for node, ids in missing.items())
        )

    async def _ask(self, node: str, ids: list[str]) -> None:
        session = self._hub.session(node)
        if session is None:
            return
        command = agent.ImageCommand(list=images.ListRequest(node=node, ids=ids))

        def open_message(stream_id: str) -> agent.MasterMessage:
            return agent.MasterMessage(open_stream=agent.OpenStream(id=stream_id, images=command))

        outputs = open_stream(self._hub, session, "list of images", open_message, for_master=True)
        try:
            async with asyncio.timeout(_IMAGES_SECONDS), aclosing(outputs):
                answer = streams.StreamOutput.FromString(await anext(outputs, b""))
        except (ApiError, TimeoutError) as error:
            log.debug("a node has not described its images", node=node, why=error)
            self._paused_until[node] = asyncio.get_running_loop().time() + _FAILURE_PAUSE_SECONDS
            return
        listed = {each.id: each for each in images.ImageList.FromString(answer.data).images}
        stored = self._hub.informers.find(NODE, "", node)
        for image_id in ids:
            image = listed.get(image_id, images.Image())
            self._details[ImageKey(node, image_id)] = pb.ImageDetails(
                labels=image.settings.labels,
                exposed_ports=image.settings.exposed_ports,
                size_bytes=image.size_bytes,
                architecture="" if stored is None else stored.status.nodeInfo.architecture,
            )


class _Measurement(NamedTuple):
    read_ns: int
    # By the pod's uid and the container's name.
    containers: dict[tuple[str, str], dict[str, int]]


class NodeUsage:
    """The usage of containers. Each node is measured at most about once a second."""

    def __init__(self, hub: AgentHub) -> None:
        self._hub = hub
        self._measurements: dict[str, _Measurement] = {}

    async def of(self, node: str, containers: Collection[pb.Container]) -> dict[str, pb.Usage]:
        """Returns the usage of those of a node's containers that run, by ID."""
        read_ns, measured = await self._measure(node)
        return {
            each.id: pb.Usage(read_ns=read_ns, values=measured[each.pod_uid, each.name_in_pod])
            for each in containers
            if (each.pod_uid, each.name_in_pod) in measured
        }

    async def _measure(self, node: str) -> _Measurement:
        clock = self._hub.objects.clock
        now_ns = clock.wall_ns()
        self._measurements = {
            name: each
            for name, each in self._measurements.items()
            if 0 <= now_ns - each.read_ns < _USAGE_AGE_NS_MAX
        }
        if node in self._measurements:
            return self._measurements[node]
        session = self._hub.session(node)
        report = None if session is None else await self._hub.usage_queries.ask_counters(session)
        measurement = _Measurement(clock.wall_ns(), {} if report is None else _by_container(report))
        self._measurements[node] = measurement
        return measurement


def _by_container(report: agent.UsageReport) -> dict[tuple[str, str], dict[str, int]]:
    """Returns the values of `Usage` for each container of a node."""
    if not report.counters:
        return {}
    machine = report.counters[0].values
    traffic: dict[str, Counter[str]] = {}
    for each in report.counters:
        if each.uid and each.interface:
            traffic.setdefault(each.uid, Counter()).update(dict(each.values))
    return {
        (each.uid, each.container): {
            **each.values,
            **traffic.get(each.uid, {}),
            "cores": machine.get("cores", 1),
            "limit_bytes": each.values.get("limit_bytes") or machine.get("memory_bytes", 0),
        }
        for each in report.counters
        if each.uid and each.container and not each.device
    }
