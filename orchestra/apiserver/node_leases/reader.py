"""Gets and lists Leases for clients: the stored ones together with those of the nodes."""

import contextlib
from operator import attrgetter

from orchestra.aio.time_slicing import yield_if_due
from orchestra.apiserver.lists.continue_tokens import ListPosition, read_token
from orchestra.apiserver.lists.filters import Filter
from orchestra.apiserver.lists.lister import EncodedPage, LazilyEncoded, ObjectLister
from orchestra.apiserver.store import ObjectStore
from orchestra.base.errors import NotFound
from orchestra.base.units import NS_PER_SECOND
from orchestra.objects.field_selectors import FieldSelector, parse_field_selector
from orchestra.objects.kinds import LEASE, NODE, Kind
from orchestra.objects.kinds.resources import Resource
from orchestra.objects.names import dns_subdomain
from orchestra.objects.nodes import LEASE_NAMESPACE
from orchestra.objects.nodes.leases import NodeLease, lease_of
from orchestra.objects.selectors import Selector
from orchestra.store.mvcc.model import KeyValue


def node_filter(leases: Filter) -> Filter:
    """Returns a filter for the Nodes whose Leases may match. It names one Node if `leases` does."""
    name = leases.exact("metadata.name")
    if name is None or dns_subdomain(name):
        return Filter(NODE)
    return Filter(NODE, fields=parse_field_selector(f"metadata.name={name}"))


async def leases_at(
    objects: ObjectStore, leases: Filter, revision: int
) -> tuple[dict[str, NodeLease], set[str]]:
    """Returns the nodes' Leases by name, and the names of the stored ones in their namespace, at a revision.

    `leases` only spares reading Nodes, and is not applied. Raises: Expired.
    """
    lister = ObjectLister(objects.guarded_store, objects.decoder)
    stored = await lister.page(Filter(LEASE, LEASE_NAMESPACE), revision=revision, exact=True)
    derived = {}
    for kv in (await lister.page(node_filter(leases), revision=revision, exact=True)).kvs:
        await yield_if_due(for_response=True)
        lease = lease_of(objects.decoder.decode(NODE, kv))
        if lease is not None:
            derived[lease.name] = lease
    return derived, {kv.key.decode().rpartition("/")[2] for kv in stored.kvs}


class LeaseReader:
    """Has the methods of `ObjectStore` by which the APIs read objects, for the kind Lease."""

    def __init__(self, objects: ObjectStore) -> None:
        self._objects = objects

    async def get_encoded(
        self, kind: Kind, namespace: str, name: str, resource: Resource | None = None
    ) -> bytes:
        """Reads one Lease as protobuf bytes. Raises: NotFound."""
        objects = self._objects
        try:
            return await objects.get_encoded(kind, namespace, name, resource)
        except NotFound:
            derived = None
            with contextlib.suppress(NotFound):
                derived = lease_of(await objects.get(NODE, "", name))
            if derived is None or namespace != LEASE_NAMESPACE:
                raise
        lease = derived.build(objects.clock.wall_ns())
        # The Node's own revision may be compacted, so that a client could not watch from it.
        lease.metadata.resourceVersion = str(objects.store.revision)
        return lease.SerializeToString()

    async def list_encoded(
        self,
        kind: Kind,
        namespace: str = "",
        *,
        labels: Selector | None = None,
        fields: FieldSelector | None = None,
        limit: int = 0,
        continue_: str = "",
        revision: int = 0,
        exact: bool = False,
        expiring: bool = False,
        resource: Resource | None = None,
    ) -> EncodedPage:
        """Lists one page of Leases, like `ObjectStore.list_encoded`."""
        objects = self._objects
        wanted = Filter(LEASE, namespace, labels, fields)
        now_ns = objects.clock.wall_ns()
        now = now_ns // NS_PER_SECOND if expiring else 0
        lister = ObjectLister(objects.guarded_store, objects.decoder)
        stored = await lister.page(wanted, limit, continue_, revision=revision, exact=exact, now=now)
        prefix, _ = wanted.keys()
        position = read_token(continue_, prefix) if continue_ else ListPosition(prefix, prefix, 0, now)
        kvs = list(stored.kvs)
        derived, stored_names = await leases_at(objects, wanted, stored.revision)
        for name, each in derived.items():
            key = LEASE.key(LEASE_NAMESPACE, name).encode()
            if name in stored_names or key < position.start:
                continue
            await yield_if_due(for_response=True)
            lease = each.build(now_ns)
            if wanted.matches(lease):
                kvs.append(KeyValue(key, lease.SerializeToString(), stored.revision, stored.revision, 1))
        kvs.sort(key=attrgetter("key"))
        token = ""
        if limit and (stored.continue_ or len(kvs) > limit):
            # The stored Leases after this page all sort after its last key.
            kvs = kvs[:limit]
            token = ListPosition(prefix, kvs[-1].key + b"\0", stored.revision, position.began or now).token()
        return EncodedPage(LazilyEncoded(LEASE, kvs), stored.revision, token)
