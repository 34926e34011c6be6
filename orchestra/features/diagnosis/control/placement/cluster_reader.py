"""Reads the objects that the scheduling simulation of `orchestra why` needs, with the user's own permissions.

A user may lack the permission to list some kinds. That is not an error: the reader treats such a kind as
empty, and records it, so that the answer can state what it could not see. The *manifests* are the objects of
`orchestra why -f`, which are not applied yet.
"""

from collections.abc import Coroutine, Iterable, Sequence
from contextlib import suppress
from typing import TYPE_CHECKING, Any, Final, Protocol, cast

from orchestra.base.errors import ApiError, Forbidden, OrchestraError
from orchestra.client.revisions import Lister
from orchestra.features.diagnosis.control.advice.model import ClusterSnapshot
from orchestra.features.diagnosis.control.advice.request_sizing import Usages
from orchestra.features.diagnosis.control.placement.storage import ListedStorage
from orchestra.objects import kinds
from orchestra.objects.kinds import ApiObject, Kind, ObjectT, kind_of, name_of
from orchestra.objects.strategies.namespace import NAME_LABEL
from orchestra.pb import core, meta
from orchestra.pb import metrics_v1_pb2 as metrics

if TYPE_CHECKING:
    from orchestra.control.scheduling.devices.simulation import SimulatedDevices

# The timeout for usage queries. It exceeds the four seconds that a master waits for the agents before it
# returns the usage of the nodes that have answered.
_USAGE_TIMEOUT_SECONDS: Final = 6.0
# The kinds that the scheduler's filters need. The snapshot names those that the user may not list.
_ESSENTIAL: Final = (
    kinds.NODE,
    kinds.POD,
    kinds.PERSISTENT_VOLUME_CLAIM,
    kinds.PERSISTENT_VOLUME,
    kinds.STORAGE_CLASS,
)
# The same for pods with ResourceClaims.
_ESSENTIAL_FOR_DEVICES: "Final[tuple[Kind, ...]]" = (
    kinds.RESOURCE_SLICE,
    kinds.DEVICE_CLASS,
    kinds.RESOURCE_CLAIM,
)
# How often the search for a pod's devices is continued. Each attempt takes up to a tenth of a second.
_DEVICE_ATTEMPTS: Final = 10


class TooManyObjects(OrchestraError):
    """The cluster has more objects of a kind than the reader's limit allows."""


class ClusterClient(Lister, Protocol):
    """The methods of `Client` that the reader needs. Lister adds `list`. Each can raise ApiError."""

    async def get(self, kind: Kind[ObjectT], namespace: str, name: str, /) -> ObjectT: ...

    async def create(self, obj: ObjectT, /, *, dry_run: bool) -> ObjectT: ...

    async def node_usage(self, *, timeout: float) -> Sequence[metrics.NodeUsage]: ...

    async def pod_usage(
        self, namespace: str, /, *, labels: str = "", fields: str = "", timeout: float
    ) -> metrics.PodsResponse: ...


class ClusterAccess(Protocol):
    """The access to a cluster: the CLI's connection, or a master's own store."""

    @property
    def client(self) -> ClusterClient: ...

    @property
    def cluster_flags(self) -> list[str]:
        """The CLI flags, such as --context, that a suggested command needs to reach the same cluster."""
        ...

    async def gather(self, requests: Iterable[Coroutine[Any, Any, None]]) -> object:
        """Runs requests, several at a time if it can."""
        ...


class ClusterReader:
    """Lists and caches the objects for one query.

    The objects in `manifests` count as if they were applied. If `limit` is not 0, a list with more objects
    than that raises TooManyObjects.
    """

    def __init__(self, access: ClusterAccess, manifests: Sequence[ApiObject] = (), limit: int = 0) -> None:
        self.access = access
        self.manifests = manifests
        # The caveats to print with the answer, as an ordered set of sentences.
        self.notes: dict[str, None] = {}
        # The simulation's model of claims, volumes and disk space. None until read_storage() is called.
        self.storage: ListedStorage | None = None
        # The namespaces of the pods with ResourceClaims that the query is about.
        self.device_namespaces: set[str] = set()
        self._limit = limit
        # By kind and namespace, where "" means all namespaces.
        self._lists: dict[tuple[Kind, str], list[Any]] = {}
        # The kinds for which the server has refused a list request.
        self._forbidden: set[Kind] = set()

    def note(self, sentence: str) -> None:
        self.notes[sentence] = None

    def may_list(self, kind: Kind) -> bool:
        """Whether the server has not refused any of this reader's list requests for the kind."""
        return kind not in self._forbidden

    async def stored(self, kind: Kind[ObjectT], namespace: str = "") -> list[ObjectT]:
        """Lists the cluster's objects, and caches the result. It is empty if the user may not list them."""
        if (kind, namespace) not in self._lists:
            items: list[ObjectT] = []
            try:
                page = await self.access.client.list(kind, namespace, limit=self._limit)
            except Forbidden:
                self._forbidden.add(kind)
            else:
                if page.continue_:
                    raise TooManyObjects(f"there are more than {self._limit} {kind.plural}")
                items = page.items
            self._lists[kind, namespace] = items
        return self._lists[kind, namespace]

    async def with_manifests(self, kind: Kind[ObjectT], namespace: str = "") -> list[ObjectT]:
        """Lists the cluster's objects, and adds those of the manifests that the cluster does not have yet."""
        stored = await self.stored(kind, namespace)
        stored_names = set(map(name_of, stored))
        of_kind = (cast("ObjectT", each) for each in self.manifests if kind_of(each) is kind)
        new = (each for each in of_kind if name_of(each) not in stored_names)
        return [*stored, *(each for each in new if namespace in ("", each.metadata.namespace))]

    async def pods(self, namespace: str) -> list[core.Pod]:
        """Returns the pods of a namespace. It reuses the list of all pods, if the user may list those."""
        everywhere = await self.stored(kinds.POD)
        if not self.may_list(kinds.POD):
            return await self.stored(kinds.POD, namespace)
        return [pod for pod in everywhere if pod.metadata.namespace == namespace]

    async def read_storage(self, namespace: str) -> ListedStorage:
        """Reads claims, volumes, classes and free disk space, once. Only pods with claims need them."""
        if self.storage is None:
            listed = (
                kinds.PERSISTENT_VOLUME,
                kinds.STORAGE_CLASS,
                kinds.CSI_DRIVER,
                kinds.CSI_STORAGE_CAPACITY,
                kinds.CSI_NODE,
                kinds.VOLUME_ATTACHMENT,
            )
            objects = [each for kind in listed for each in await self.with_manifests(kind)]
            objects += await self.stored(kinds.PERSISTENT_VOLUME_CLAIM)
            pods = await self.stored(kinds.POD) or await self.pods(namespace)
            self.storage = ListedStorage([*objects, *pods])
            try:
                for node in await self.access.client.node_usage(timeout=_USAGE_TIMEOUT_SECONDS):
                    if node.HasField("disk_free_bytes"):
                        self.storage.space.record_free_bytes(node.name, node.disk_free_bytes)
            except ApiError:
                self.note("The free space of the nodes' disks could not be read, so only their sizes count.")
            for each in self.manifests:
                if isinstance(each, kinds.PERSISTENT_VOLUME_CLAIM.message):
                    self.storage.add_claim(each)
        return self.storage

    async def _read_devices(self) -> "SimulatedDevices | None":
        """Returns the model of devices and ResourceClaims, or None if the user may not list all of them."""
        from orchestra.control.scheduling.devices.simulation import SimulatedDevices

        objects: list[ApiObject] = []
        for kind in _ESSENTIAL_FOR_DEVICES:
            objects += await self.with_manifests(kind)
        objects += await self.with_manifests(kinds.DEVICE_TAINT_RULE)
        for namespace in sorted(self.device_namespaces):
            objects += await self.with_manifests(kinds.RESOURCE_CLAIM_TEMPLATE, namespace)
        if not all(map(self.may_list, _ESSENTIAL_FOR_DEVICES)):
            return None
        return SimulatedDevices(objects, _DEVICE_ATTEMPTS)

    async def snapshot(self, namespaces: Sequence[str]) -> ClusterSnapshot:
        """Returns the objects that the simulation needs for pods in the given namespaces.

        It includes volumes and claims only if `read_storage` was called before.
        """

        async def each_namespace(kind: "Kind[ObjectT]") -> "list[ObjectT]":
            return [each for namespace in namespaces for each in await self.with_manifests(kind, namespace)]

        pods = await self.stored(kinds.POD)
        if not self.may_list(kinds.POD):
            pods = [pod for namespace in namespaces for pod in await self.pods(namespace)]
        # Namespace selectors can match NAME_LABEL. A namespace that the user may not read, or that does not
        # exist yet, is represented by an object with only that label.
        by_name = {name: core.Namespace(metadata=meta.ObjectMeta(name=name)) for name in namespaces}
        by_name |= {each.metadata.name: each for each in await self.with_manifests(kinds.NAMESPACE)}
        for name, namespace in by_name.items():
            namespace.metadata.labels[NAME_LABEL] = name
        snapshot = ClusterSnapshot(
            nodes=await self.stored(kinds.NODE),
            pods=pods,
            namespaces=list(by_name.values()),
            policies=await each_namespace(kinds.NETWORK_POLICY),
            budgets=await self.stored(kinds.POD_DISRUPTION_BUDGET),
            quotas=await each_namespace(kinds.RESOURCE_QUOTA),
            limit_ranges=await each_namespace(kinds.LIMIT_RANGE),
        )
        snapshot.hidden = [kind.plural for kind in _ESSENTIAL if not self.may_list(kind)]
        # Without claims, volumes or StorageClasses, storage cannot be simulated.
        is_storage_hidden = bool(set(snapshot.hidden) - {"nodes", "pods"})
        snapshot.storage = None if is_storage_hidden else self.storage
        if self.device_namespaces:
            snapshot.devices = await self._read_devices()
            snapshot.hidden += [kind.plural for kind in _ESSENTIAL_FOR_DEVICES if not self.may_list(kind)]
        return snapshot

    async def usages(self, namespace: str, labels: str, nodes: Sequence[str]) -> Usages:
        """Returns the CPU and memory usage of pods, by uid. Pods on unresponsive nodes are left out.

        It covers the pods in `namespace` that match the selector `labels` (if not empty), and all pods on
        `nodes`.
        """
        usage_by_uid = {}

        async def measure(namespace: str, **selectors: str) -> None:
            # Errors are ignored: without measurements the advice is less specific, but still correct.
            with suppress(ApiError):
                answer = await self.access.client.pod_usage(
                    namespace, timeout=_USAGE_TIMEOUT_SECONDS, **selectors
                )
                usage_by_uid.update({pod.uid: pod.usage for pod in answer.pods})

        requests = [measure(namespace, labels=labels)] if labels else []
        requests += [measure(namespace="", fields=f"spec.nodeName={node}") for node in nodes]
        await self.access.gather(requests)
        return usage_by_uid
