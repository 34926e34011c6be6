"""Up to 0.6.0 nothing was private. This adds an exposure policy under which the nodes serve what they served.

The policy is a part of the default ServiceCIDR, which 0.3.0 lacked. A master serves an unmigrated store
once it has the policy, so every migration that a master must wait for has a lower number.
"""

from collections.abc import Collection
from dataclasses import replace

from orchestra.apiserver.encoding import encode_for_storage
from orchestra.migrations.store.migration import Migration, OldStore, is_absent
from orchestra.objects.exposure.nodes import NodePlace, place_of
from orchestra.objects.exposure.policy import (
    DEFAULT_SCOPE,
    INHERITED_SITES,
    INHERITED_UNTIL,
    NEW_POLICY,
    stored_policy,
)
from orchestra.objects.exposure.scopes import scope_of_cluster
from orchestra.objects.generic.defaults import with_defaults
from orchestra.objects.generic.lifecycle import prepare_create
from orchestra.objects.kinds import NODE, SERVICE_CIDR
from orchestra.objects.network import sites
from orchestra.objects.network.ranges import KUBERNETES
from orchestra.pb import networking
from orchestra.store.mvcc.model import Put


def inherited_policy(nodes: Collection[NodePlace], youngest_seconds: int = 0) -> dict[str, str]:
    """Returns the policy's annotations. `youngest_seconds` is the latest creationTimestamp of a node."""
    if not nodes:
        return dict(NEW_POLICY)
    return {
        DEFAULT_SCOPE: scope_of_cluster(nodes),
        INHERITED_SITES: ",".join(sorted({site for node in nodes for site in node.sites})),
        INHERITED_UNTIL: str(youngest_seconds),
    }


async def add_policy(store: OldStore) -> None:
    objects = store.objects
    nodes = (await objects.list(NODE)).items
    youngest = max((node.metadata.creationTimestamp.seconds for node in nodes), default=0)
    policy = inherited_policy([place_of(node, is_alone=len(nodes) == 1) for node in nodes], youngest)

    def add(cidr: networking.ServiceCIDR) -> None:
        if cidr.metadata.name == KUBERNETES and stored_policy(cidr) is None:
            cidr.metadata.annotations.update(policy)

    key = SERVICE_CIDR.key("", KUBERNETES).encode()
    if nodes and await store.raw.get(key) is None:
        ranges = await store.choose_ranges()
        # As in every upgraded cluster, the nodes' traffic stays unencrypted unless a flag says otherwise.
        cidr = with_defaults(replace(ranges, encryption=ranges.encryption or sites.OFF).service_cidr())
        add(cidr)
        cidr = prepare_create(cidr, now_ns=objects.clock.wall_ns(), uid=objects.new_uid(), name_suffix="")
        await store.raw.commit([is_absent(key)], [Put(key, encode_for_storage(cidr))])
    await store.convert_all(SERVICE_CIDR, add)


MIGRATION = Migration(run=add_policy)
