"""Reads the objects that decide where pods go, and remembers what the user may not read."""

from collections.abc import Coroutine, Iterable, Sequence
from contextlib import suppress
from typing import Any, Final, Protocol, cast

from orchestra.base.errors import ApiError, BadRequest, Forbidden, OrchestraError
from orchestra.client.revisions import Lister
from orchestra.control.scheduling.advice.model import ClusterSnapshot
from orchestra.control.scheduling.advice.request_sizing import Usages
from orchestra.control.why.storage import ListedStorage
from orchestra.objects import kinds
from orchestra.objects.kinds import ApiObject, Kind, ObjectT, kind_of, name_of
from orchestra.objects.strategies.namespace import NAME_LABEL
from orchestra.pb import core, meta
from orchestra.pb import metrics_v1_pb2 as metrics

# A master gives up on a silent agent after four seconds, and then answers with the others' measurements.
_MEASURING_SECONDS: Final = 6.0
# Without these, the user sees less than the scheduler's filters do.
_ESSENTIAL: Final = (
    kinds.NODE,
    kinds.POD,
    kinds.PERSISTENT_VOLUME_CLAIM,
    kinds.PERSISTENT_VOLUME,
    kinds.STORAGE_CLASS,
)


class TooLarge(OrchestraError):
    """The cluster has more objects of a kind than the reading may list."""


class Reader(Lister, Protocol):
    """The calls of `Client` that a question needs. Each raises ApiError."""

    async def get(self, kind: Kind[ObjectT], namespace: str, name: str, /) -> ObjectT: ...

    async def create(self, obj: ObjectT, /, *, dry_run: bool) -> ObjectT: ...

    async def node_usage(self, *, timeout: float) -> Sequence[metrics.NodeUsage]: ...

    async def pod_usage(
        self, namespace: str, /, *, labels: str = "", fields: str = "", timeout: float
    ) -> metrics.PodsResponse: ...


class Source(Protocol):
    """Where a reading gets its objects: a command's session, or a master's own store."""

    @property
    def client(self) -> Reader: ...

    @property
    def cluster_flags(self) -> list[str]:
        """The flags with which an advised command reaches the same cluster."""
        ...

    async def gather(self, requests: Iterable[Coroutine[Any, Any, None]]) -> object:
        """Runs requests, several at a time if it can."""
        ...


class Reading:
    """What one question has read of the cluster.

    The objects of `manifests` count as if they were applied. With a `limit`, a longer list raises TooLarge.
    """

    def __init__(self, session: Source, manifests: Sequence[ApiObject] = (), limit: int = 0) -> None:
        self.session = session
        self.manifests = manifests
        # Sentences that qualify the answer, each once.
        self.notes: dict[str, None] = {}
        self.storage: ListedStorage | None = None
        self._limit = limit
        self._lists: dict[tuple[Kind, str], list[Any]] = {}
        self._forbidden: set[Kind] = set()

    def note(self, sentence: str) -> None:
        """Adds a sentence to the answer."""
        self.notes[sentence] = None

    def may_list(self, kind: Kind) -> bool:
        """Whether every list of the kind has been allowed so far."""
        return kind not in self._forbidden

    async def stored(self, kind: Kind[ObjectT], namespace: str = "") -> list[ObjectT]:
        """Lists objects once. What the user may not list is empty."""
        if (kind, namespace) not in self._lists:
            items: list[ObjectT] = []
            try:
                page = await self.session.client.list(kind, namespace, limit=self._limit)
            except (Forbidden, BadRequest):
                # Masters of 0.4.0 answer BadRequest for a kind that they do not know.
                self._forbidden.add(kind)
            else:
                if page.continue_:
                    raise TooLarge(f"there are more than {self._limit} {kind.plural}")
                items = page.items
            self._lists[kind, namespace] = items
        return self._lists[kind, namespace]

    async def written(self, kind: Kind[ObjectT], namespace: str = "") -> list[ObjectT]:
        """Lists objects, and adds those of the manifests that the cluster does not have yet."""
        stored = await self.stored(kind, namespace)
        known = set(map(name_of, stored))
        of_kind = (cast("ObjectT", each) for each in self.manifests if kind_of(each) is kind)
        new = (each for each in of_kind if name_of(each) not in known)
        return [*stored, *(each for each in new if namespace in ("", each.metadata.namespace))]

    async def pods(self, namespace: str) -> list[core.Pod]:
        """Returns the pods of a namespace, out of all pods if the user may list those."""
        everywhere = await self.stored(kinds.POD)
        if not self.may_list(kinds.POD):
            return await self.stored(kinds.POD, namespace)
        return [pod for pod in everywhere if pod.metadata.namespace == namespace]

    async def read_storage(self, namespace: str) -> ListedStorage:
        """Reads claims, volumes and classes. Only a question about a pod with claims needs them."""
        if self.storage is None:
            listed = (
                kinds.PERSISTENT_VOLUME,
                kinds.STORAGE_CLASS,
                kinds.CSI_DRIVER,
                kinds.CSI_STORAGE_CAPACITY,
            )
            objects = [each for kind in listed for each in await self.written(kind)]
            objects += await self.stored(kinds.PERSISTENT_VOLUME_CLAIM)
            self.storage = ListedStorage(
                [*objects, *(await self.stored(kinds.POD) or await self.pods(namespace))]
            )
            try:
                for node in await self.session.client.node_usage(timeout=_MEASURING_SECONDS):
                    if node.HasField("disk_free_bytes"):
                        self.storage.space.record_free_bytes(node.name, node.disk_free_bytes)
            except ApiError:
                self.note("The free space of the nodes' disks could not be read, so only their sizes count.")
            for each in self.manifests:
                if isinstance(each, kinds.PERSISTENT_VOLUME_CLAIM.message):
                    self.storage.add_claim(each)
        return self.storage

    async def facts(self, namespaces: Sequence[str]) -> ClusterSnapshot:
        """Returns the facts for questions about pods of some namespaces."""

        async def each_namespace(kind: "Kind[ObjectT]") -> "list[ObjectT]":
            return [each for namespace in namespaces for each in await self.written(kind, namespace)]

        pods = await self.stored(kinds.POD)
        if not self.may_list(kinds.POD):
            pods = [pod for namespace in namespaces for pod in await self.pods(namespace)]
        # Every namespace has its name as a label, also one that the user may not read or that is new.
        labelled = {name: core.Namespace(metadata=meta.ObjectMeta(name=name)) for name in namespaces}
        labelled |= {each.metadata.name: each for each in await self.written(kinds.NAMESPACE)}
        for name, namespace in labelled.items():
            namespace.metadata.labels[NAME_LABEL] = name
        facts = ClusterSnapshot(
            nodes=await self.stored(kinds.NODE),
            pods=pods,
            namespaces=list(labelled.values()),
            policies=await each_namespace(kinds.NETWORK_POLICY),
            budgets=await self.stored(kinds.POD_DISRUPTION_BUDGET),
            quotas=await each_namespace(kinds.RESOURCE_QUOTA),
            limit_ranges=await each_namespace(kinds.LIMIT_RANGE),
        )
        facts.hidden = [kind.plural for kind in _ESSENTIAL if not self.may_list(kind)]
        facts.storage = None if set(facts.hidden) - {"nodes", "pods"} else self.storage
        return facts

    async def usages(self, namespace: str, labels: str, nodes: Sequence[str]) -> Usages:
        """Measures the pods with some labels and those on some nodes, as far as agents answer."""
        found = {}

        async def measure(namespace: str, **selectors: str) -> None:
            # The advice says what it knows, and so stays true without a measurement.
            with suppress(ApiError):
                answer = await self.session.client.pod_usage(
                    namespace, timeout=_MEASURING_SECONDS, **selectors
                )
                found.update({pod.uid: pod.usage for pod in answer.pods})

        await self.session.gather(
            [
                *(measure(namespace, labels=labels) for _ in range(bool(labels))),
                *(measure("", fields=f"spec.nodeName={node}") for node in nodes),
            ]
        )
        return found
