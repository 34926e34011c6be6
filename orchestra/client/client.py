"""`Client`, the public asyncio client of Orchestra's gRPC API.

This module has the methods that get, list, watch, patch, delete and scale objects. The base classes in
`calls/` add the others.
"""

import json
from collections.abc import Callable, Mapping, Sequence
from types import TracebackType
from typing import TYPE_CHECKING, Any, Self

from orchestra.aio.rpc.channel import open_channel
from orchestra.base.errors import BadRequest, Expired
from orchestra.client.calls.backups import BackupCalls
from orchestra.client.calls.images import ImageCalls
from orchestra.client.calls.masters import MastersCalls
from orchestra.client.calls.pods import PodCalls
from orchestra.client.calls.security import SecurityCalls
from orchestra.client.calls.sites import SiteCalls
from orchestra.client.calls.usage import UsageCalls
from orchestra.client.calls.writes import WriteCalls
from orchestra.client.connection import RETRY_SECONDS_DEFAULT, Connection, OpenChannel
from orchestra.client.credentials import Credentials, find_credentials, find_server
from orchestra.client.requests import from_envelope, kind_fields
from orchestra.client.streams import Watch
from orchestra.client.types import ObjectList, PatchType, Propagation
from orchestra.objects.kinds import Kind, ObjectOrAnyT
from orchestra.pb import api_v1_pb2 as api
from orchestra.pb import autoscaling, meta

if TYPE_CHECKING:
    from orchestra.client.calls.backup_ledger import BackupLedgerCalls
    from orchestra.client.calls.faults import FaultCalls
    from orchestra.client.calls.vpn import VpnCalls
    from orchestra.pb import insight_v1_pb2 as insight_pb

# Page size when list() reads all pages.
PAGE_ITEMS = 500
# The most attempts of one list() call. It starts over if the list's revision is compacted between two pages.
LIST_ATTEMPTS = 3

_PATCH_TYPES = {
    "strategic": api.PatchRequest.STRATEGIC,
    "merge": api.PatchRequest.MERGE,
    "json": api.PatchRequest.JSON,
}


class Client(
    BackupCalls, ImageCalls, MastersCalls, PodCalls, SecurityCalls, SiteCalls, UsageCalls, WriteCalls
):
    """A connection to a cluster, given by one or several masters' addresses: `Client("a:7070,b:7070")`.

    It switches to another address when a master cannot be reached. Returned objects are not shared, so the
    caller may modify them. A failed call raises ApiError; `timeout` is the call's deadline in seconds.
    It belongs to one event loop. Programs without asyncio use `SyncClient`.

    target, credentials: by default they come from the environment, from ~/.orchestra/config.yaml or, inside a
        pod, from its ServiceAccount.
    deadline_seconds: the deadline of calls without a `timeout`. By default it is 10 seconds for a read, and
        40 for a write, which may wait for an admission webhook.
    retry_seconds: how long a call retries while no master can be reached, before it raises Unavailable.
    field_manager: the name that `metadata.managedFields` records for this client's writes.
    on_warning: is called with each warning of the server. By default warnings are logged.

    Results have the kind's message type: `await client.get(POD, "default", "web")` is a `core.Pod`. A kind
    may also be given by its name, and a type checker then treats the result as `Any`.

    A custom kind is named with its group, as "widgets.example.com" or "widgets.v1.example.com". Its objects
    are plain JSON values, as in a manifest.
    """

    def __init__(
        self,
        target: str | None = None,
        *,
        deadline_seconds: float | None = None,
        retry_seconds: float = RETRY_SECONDS_DEFAULT,
        field_manager: str = "orchestra",
        credentials: Credentials | None = None,
        on_warning: Callable[[str], None] | None = None,
    ) -> None:
        target = find_server() if target is None else target
        credentials = find_credentials(target) if credentials is None else credentials.for_server(target)
        self._connection = Connection(
            target,
            deadline_seconds=deadline_seconds,
            retry_seconds=retry_seconds,
            credentials=credentials,
            warn=on_warning,
            opener=self._channel_opener(),
        )
        self._field_manager = field_manager
        self._definitions = {}

    def _channel_opener(self) -> OpenChannel:
        return open_channel

    @property
    def target(self) -> str:
        """The masters' addresses, separated by commas."""
        return self._connection.target

    @property
    def backups(self) -> "BackupLedgerCalls":
        """The calls that control scheduled backups, and report on them."""
        from orchestra.client.calls.backup_ledger import BackupLedgerCalls

        return BackupLedgerCalls(self._connection)

    @property
    def faults(self) -> "FaultCalls":
        """The calls that inject faults and probe Services, for chaos tests."""
        from orchestra.client.calls.faults import FaultCalls

        return FaultCalls(self._connection)

    @property
    def vpn(self) -> "VpnCalls":
        """The calls that manage the VPN for laptops and phones."""
        from orchestra.client.calls.vpn import VpnCalls

        return VpnCalls(self._connection)

    async def __aenter__(self) -> Self:
        return self

    async def __aexit__(
        self, kind: type[BaseException] | None, error: BaseException | None, trace: TracebackType | None
    ) -> None:
        await self.close()

    def now_ns(self) -> int:
        """The wall time of the master that answered last, to compute objects' ages with.

        Units: nanoseconds since the Unix epoch.
        """
        return self._connection.now_ns()

    async def close(self) -> None:
        """Ends all calls and watches."""
        await self._connection.close()

    async def get(
        self,
        kind: Kind[ObjectOrAnyT] | str,
        namespace: str,
        name: str,
        *,
        subresource: str = "",
        timeout: float | None = None,
    ) -> ObjectOrAnyT:
        """Returns one object; namespace is "" for cluster-scoped kinds.

        Raises: NotFound if the object does not exist, or if its kind has no such subresource.
        """
        request = api.GetRequest(namespace=namespace, name=name, subresource=subresource, **kind_fields(kind))
        answer = await self._connection.unary(
            lambda endpoint: endpoint.objects.Get, request, write=False, timeout=timeout
        )
        return from_envelope(answer, kind)

    async def list(
        self,
        kind: Kind[ObjectOrAnyT] | str,
        namespace: str = "",
        *,
        labels: str = "",
        fields: str = "",
        limit: int = 0,
        continue_: str = "",
        timeout: float | None = None,
    ) -> ObjectList[ObjectOrAnyT]:
        """Returns the objects of a kind at one revision (resourceVersion). Namespace "" means all namespaces.

        labels, fields: selectors, as in `app=web` and `status.phase=Running`.
        limit: returns one page of at most this many objects, with a token that `continue_` takes to read the
            next page. 0 reads all pages.
        Raises: Expired for a token that is too old.
        """
        request = api.ListRequest(
            **kind_fields(kind),
            namespace=namespace,
            label_selector=labels,
            field_selector=fields,
            limit=limit or PAGE_ITEMS,
        )
        setattr(request, "continue", continue_)
        if limit:
            return await self._page(kind, request, timeout)
        for attempt in range(LIST_ATTEMPTS):
            try:
                return await self._all_pages(kind, request, timeout)
            except Expired:
                if attempt == LIST_ATTEMPTS - 1:
                    raise
                setattr(request, "continue", "")
        raise AssertionError("unreachable")

    async def _page(
        self, kind: Kind[ObjectOrAnyT] | str, request: api.ListRequest, timeout: float | None
    ) -> ObjectList[ObjectOrAnyT]:
        answer = await self._connection.unary(
            lambda endpoint: endpoint.objects.List, request, write=False, timeout=timeout
        )
        items = [from_envelope(item, kind) for item in answer.items]
        metadata = answer.metadata
        remaining = metadata.remainingItemCount if metadata.HasField("remainingItemCount") else None
        return ObjectList(items, int(metadata.resourceVersion), getattr(metadata, "continue"), remaining)

    async def _all_pages(
        self, kind: Kind[ObjectOrAnyT] | str, request: api.ListRequest, timeout: float | None
    ) -> ObjectList[ObjectOrAnyT]:
        items: list[ObjectOrAnyT] = []
        while True:
            page = await self._page(kind, request, timeout)
            items += page.items
            if not page.continue_:
                return ObjectList(items, page.revision)
            setattr(request, "continue", page.continue_)

    def watch(
        self,
        kind: Kind[ObjectOrAnyT] | str,
        namespace: str = "",
        *,
        labels: str = "",
        fields: str = "",
        revision: int | None = None,
        bookmarks: bool = False,
    ) -> Watch[ObjectOrAnyT]:
        """Yields every change: `async for event in client.watch("pods", "default")`.

        revision: starts after this revision, usually a list's. With None, the watch first yields ADDED for
            all existing objects.
        bookmarks: also yields BOOKMARK events, which have no object and report the revision that the watch
            has reached. Without `revision`, the first bookmark follows the last of the initial ADDED events.
        """
        request = api.WatchRequest(
            **kind_fields(kind),
            namespace=namespace,
            label_selector=labels,
            field_selector=fields,
            allow_bookmarks=True,
        )
        if revision:
            request.resource_version = str(revision)
        return Watch(self._connection, kind, request, bookmarks=bookmarks)

    async def patch(
        self,
        kind: Kind[ObjectOrAnyT] | str,
        namespace: str,
        name: str,
        patch: Mapping[str, Any] | Sequence[Any] | bytes,
        type: PatchType = "strategic",
        *,
        subresource: str = "",
        dry_run: bool = False,
        timeout: float | None = None,
    ) -> ObjectOrAnyT:
        """Changes parts of an object.

        patch: in the JSON form of Kubernetes manifests. type: "strategic" merge patch, "merge" (RFC 7386) or
        "json" (RFC 6902). A custom kind takes only the last two.
        Raises: NotFound, BadRequest, Invalid.
        """
        if type not in _PATCH_TYPES:
            raise BadRequest(f'unknown patch type "{type}": use one of {", ".join(_PATCH_TYPES)}')
        request = api.PatchRequest(
            **kind_fields(kind),
            namespace=namespace,
            name=name,
            type=_PATCH_TYPES[type],
            patch=patch if isinstance(patch, bytes) else json.dumps(patch).encode(),
            subresource=subresource,
            dry_run=dry_run,
            field_manager=self._field_manager,
        )
        answer = await self._connection.unary(
            lambda endpoint: endpoint.objects.Patch, request, write=True, timeout=timeout
        )
        return self._remember_if_definition(from_envelope(answer, kind), dry_run)

    async def delete(
        self,
        kind: Kind[ObjectOrAnyT] | str,
        namespace: str,
        name: str,
        *,
        propagation: Propagation = "Background",
        grace_seconds: int | None = None,
        uid: str | None = None,
        dry_run: bool = False,
        timeout: float | None = None,
    ) -> tuple[ObjectOrAnyT, bool]:
        """Deletes an object. Returns it, and whether it is gone already.

        Finalizers and the grace period may delay its removal.
        uid: deletes only the object with this uid. Raises: NotFound, PreconditionFailed.
        """
        options = _delete_options(propagation, grace_seconds, dry_run)
        if uid is not None:
            options.preconditions.uid = uid
        request = api.DeleteRequest(namespace=namespace, name=name, options=options, **kind_fields(kind))
        answer = await self._connection.unary(
            lambda endpoint: endpoint.objects.Delete, request, write=True, timeout=timeout
        )
        return from_envelope(answer.object, kind), answer.removed

    async def delete_collection(
        self,
        kind: Kind | str,
        namespace: str = "",
        *,
        labels: str = "",
        fields: str = "",
        propagation: Propagation = "Background",
        grace_seconds: int | None = None,
        dry_run: bool = False,
        timeout: float | None = None,
    ) -> int:
        """Deletes all objects that match the selectors. Returns how many."""
        request = api.DeleteCollectionRequest(
            **kind_fields(kind),
            namespace=namespace,
            label_selector=labels,
            field_selector=fields,
            options=_delete_options(propagation, grace_seconds, dry_run),
        )
        answer = await self._connection.unary(
            lambda endpoint: endpoint.objects.DeleteCollection, request, write=True, timeout=timeout
        )
        return answer.count

    async def get_scale(
        self, kind: Kind | str, namespace: str, name: str, *, timeout: float | None = None
    ) -> autoscaling.Scale:
        """Returns the desired and the current number of replicas. Raises: NotFound, NotSupported."""
        request = api.GetRequest(namespace=namespace, name=name, **kind_fields(kind))
        return await self._connection.unary(
            lambda endpoint: endpoint.objects.GetScale, request, write=False, timeout=timeout
        )

    async def update_scale(
        self,
        kind: Kind | str,
        scale: autoscaling.Scale,
        *,
        current_replicas: int | None = None,
        dry_run: bool = False,
        timeout: float | None = None,
    ) -> autoscaling.Scale:
        """Sets spec.replicas of the object that scale.metadata names.

        current_replicas: a precondition, the value that spec.replicas must have now.
        Raises: NotFound, Conflict, PreconditionFailed.
        """
        request = api.UpdateScaleRequest(
            **kind_fields(kind),
            scale=scale,
            current_replicas=current_replicas,
            dry_run=dry_run,
            field_manager=self._field_manager,
        )
        return await self._connection.unary(
            lambda endpoint: endpoint.objects.UpdateScale, request, write=True, timeout=timeout
        )

    # The next methods import the Insight service's messages at first use, so that commands that do not call
    # them start faster.

    async def explain(
        self, ref: "insight_pb.Ref", *, timeout: float | None = None
    ) -> "insight_pb.Explanation":
        """Explains why an object is unhealthy, as `orchestra why` does.

        `ref` has the object's API group, kind, namespace and name. The result is a chain of causes, from the
        object down to a container, a node or a PersistentVolumeClaim.

        Raises: NotFound.
        """
        from orchestra.client.calls import insight

        return await insight.explain(self._connection, ref, timeout)

    async def explain_url(self, url: str, *, timeout: float | None = None) -> "insight_pb.Explanation":
        """Like `explain`, but begins at the Ingress or Gateway API rules that match a URL or a host name.

        Raises: NotFound if no Ingress or route has the host.
        """
        from orchestra.client.calls import insight

        return await insight.explain_url(self._connection, url, timeout)

    async def notification_destinations(
        self, *, timeout: float | None = None
    ) -> "Sequence[insight_pb.Destination]":
        """Returns what `orchestra notify list` shows."""
        from orchestra.client.calls import insight

        return (await insight.destinations(self._connection, timeout)).destinations

    async def exposure(self, *, timeout: float | None = None) -> "insight_pb.ExposureResponse":
        """Returns what can be reached from where."""
        from orchestra.client.calls import insight

        return await insight.exposure(self._connection, timeout)

    async def summary(
        self, namespace: str = "", *, problems: int = 0, timeout: float | None = None
    ) -> "insight_pb.Summary":
        """Returns the dashboard's overview: the numbers of nodes, applications and pods by their health.

        An application is a workload, such as a Deployment, or a pod that belongs to no workload.

        namespace: "" means all namespaces.
        problems: how many descriptions of what is wrong to include, the worst first; up to 200. 0 means 20.
        """
        return (await self.overview(namespace, problems=problems, timeout=timeout)).summary

    async def overview(
        self,
        namespace: str = "",
        *,
        nodes: int = 0,
        applications: int = 0,
        problems: int = 0,
        is_thorough: bool = False,
        timeout: float | None = None,
    ) -> "insight_pb.OverviewUpdate":
        """Returns what `summary` does, and a card with the health and addresses of nodes and applications.

        nodes, applications: how many cards of each to include, the unhealthy ones first; up to 200.
        is_thorough: also repeat the checks whose results may otherwise be up to 30 seconds old.
        """
        from orchestra.client.calls import insight
        from orchestra.pb.insight_v1_pb2 import OverviewRequest

        request = OverviewRequest(namespace=namespace, problems=problems, is_thorough=is_thorough)
        request.nodes.limit = nodes
        request.applications.limit = applications
        return await insight.overview(self._connection, request, timeout)

    async def version(self, *, timeout: float | None = None) -> api.VersionResponse:
        """Returns the version of the master that answers."""
        return await self._connection.unary(
            lambda endpoint: endpoint.cluster.Version, api.VersionRequest(), write=False, timeout=timeout
        )


def _delete_options(propagation: Propagation, grace_seconds: int | None, dry_run: bool) -> meta.DeleteOptions:
    return meta.DeleteOptions(
        propagationPolicy=propagation, gracePeriodSeconds=grace_seconds, dryRun=["All"] if dry_run else []
    )
