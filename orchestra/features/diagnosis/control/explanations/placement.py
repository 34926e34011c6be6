"""Builds the step that says why no node takes a pod, and which changes would help.

It runs the scheduler simulation of `orchestra why` (`orchestra.features.diagnosis.control.placement`) inside
the leader, on the object store and with the permissions of the current caller.
"""

import asyncio
from collections.abc import Coroutine, Iterable, Sequence
from functools import partial
from typing import Any, ClassVar, Final, Protocol

from orchestra.aio.long_work import compute_in_thread
from orchestra.apiserver import ObjectStore
from orchestra.base.errors import Forbidden, NotSupported
from orchestra.control.scheduling.formatting import as_sentence
from orchestra.features.diagnosis.control.permissions import CallerPermissions, listing
from orchestra.features.diagnosis.control.placement.cluster_reader import ClusterReader, TooManyObjects
from orchestra.features.diagnosis.control.placement.query import explain_scheduling
from orchestra.features.diagnosis.control.placement.sentences import (
    RESTORE_COMMAND,
    RESTORE_TEXT,
    describe_advice,
    describe_obstacle,
    has_lost_data,
)
from orchestra.objects.kinds import Kind, ObjectT
from orchestra.objects.selectors import parse_label_selector
from orchestra.pb import core
from orchestra.pb import insight_v1_pb2 as pb
from orchestra.pb import metrics_v1_pb2 as metrics
from orchestra.security.auth.model import Attributes

# The simulation lists all nodes and pods. If a list is longer than this, no advice is given, and the
# explanation falls back to the scheduler's Event.
LISTED_MAX: Final = 3000


class UsageSource(Protocol):
    """The methods of the master's gRPC service Metrics that return the current resource usage."""

    async def Nodes(self, request: metrics.NodesRequest, context: None, /) -> metrics.NodesResponse: ...

    async def Pods(self, request: metrics.PodsRequest, context: None, /) -> metrics.PodsResponse: ...


class _StoreReader:
    """Gives a `ClusterReader` access to the object store, and denies what the caller may not read.

    A `ClusterReader` expects the command line's connection to a cluster, whose attribute `client` is the API
    client. This class stands in for both, so it is its own `client`.
    """

    # The flags, such as --context, to add to the commands that the advice suggests. A server knows of none.
    cluster_flags: ClassVar[list[str]] = []

    def __init__(self, objects: ObjectStore, usage: UsageSource, permissions: CallerPermissions) -> None:
        self.client = self
        self._objects = objects
        self._usage = usage
        self._permissions = permissions

    async def _require(self, attributes: Attributes) -> None:
        """Raises Forbidden unless the caller may make the request that `attributes` describes."""
        if not await self._permissions.has(attributes):
            raise Forbidden(f"you may not {attributes.verb} {attributes.resource}")

    async def gather(self, requests: Iterable[Coroutine[Any, Any, None]]) -> object:
        return await asyncio.gather(*requests)

    async def get(self, kind: Kind[ObjectT], namespace: str, name: str) -> ObjectT:
        # The permission to list is required even for a single object.
        await self._require(listing(kind, namespace))
        return await self._objects.get(kind, namespace, name)

    async def create(self, obj: ObjectT, *, dry_run: bool) -> ObjectT:
        raise NotSupported("an explanation writes nothing")

    async def node_usage(self, *, timeout: float) -> Sequence[metrics.NodeUsage]:
        await self._require(Attributes("list", "metrics.k8s.io", "nodes"))
        return list((await self._usage.Nodes(metrics.NodesRequest(), None)).nodes)

    async def pod_usage(
        self, namespace: str, *, labels: str = "", fields: str = "", timeout: float
    ) -> metrics.PodsResponse:
        await self._require(Attributes("list", "metrics.k8s.io", "pods", namespace))
        request = metrics.PodsRequest(namespace=namespace, label_selector=labels, field_selector=fields)
        return await self._usage.Pods(request, None)

    async def list(self, kind: Kind, namespace: str, *, labels: str = "", limit: int = 0) -> Any:
        await self._require(listing(kind, namespace))
        selector = parse_label_selector(labels) if labels else None
        return await self._objects.list(kind, namespace, labels=selector, limit=limit)


async def advise(
    objects: ObjectStore, usage: UsageSource, permissions: CallerPermissions, pod: core.Pod
) -> pb.Step | None:
    """Returns the reason and the advice for a pod without a node.

    Returns None if the cluster is too large, if the caller may not list everything that the simulation needs,
    or if the pod gets a node in the simulation.
    """
    reader = ClusterReader(_StoreReader(objects, usage, permissions), limit=LISTED_MAX)
    try:
        # `files` is empty because the pod comes from the cluster, and not from a manifest file.
        (result,) = await explain_scheduling(
            reader, [pod], files={}, may_write=False, compute=partial(compute_in_thread, queue_name="insight")
        )
    except TooManyObjects:
        return None
    if result.hidden or not result.answer.is_stuck:
        return None
    step = pb.Step(text=f"No node takes it: {describe_obstacle(result.answer)}.")
    if has_lost_data(result.answer):
        step.advice.add(text=RESTORE_TEXT, commands=[RESTORE_COMMAND])
        return step
    for advice in result.answer.advice:
        # A suggested command omits `-n NAMESPACE` if that equals `namespace`. Pass "", so that every command
        # has -n and works whatever the user's default namespace is.
        text, commands = describe_advice(result.answer, advice, namespace="")
        step.advice.add(text=as_sentence(text), commands=commands)
    return step
