"""Limits the number of labels, selectors, tolerations and similar items in one object.

Controllers, the scheduler and caches process these items one by one whenever the object changes, and
meanwhile block the master's event loop. Kubernetes has no such limits. Ours are several times higher than any
known workload needs. The store checks them only for objects above about 32 KiB.
"""

from collections import Counter
from typing import Final, NamedTuple

from google.protobuf.descriptor import Descriptor
from google.protobuf.message import Message

from orchestra.objects.kinds import ApiObject


class SizeLimit(NamedTuple):
    """A limit on the total number of items in a group of fields, summed over a whole object."""

    most: int
    # The plural noun for the items, for the error message.
    unit: str


_LABELS: Final = SizeLimit(2_000, "labels")
_SELECTORS: Final = SizeLimit(2_000, "requirements in its selectors")
_PLACEMENT: Final = SizeLimit(200, "terms of affinity and topology spread")
_ADDRESSES: Final = SizeLimit(2_000, "external addresses and source ranges")
_REFERENCES: Final = SizeLimit(4_000, "volumes, projections, sources of variables and image pull secrets")
_TOLERATIONS: Final = SizeLimit(500, "tolerations")
_AMOUNTS: Final = SizeLimit(2_000, "amounts of resources")
_CONTAINERS: Final = SizeLimit(1_000, "containers")
# A ResourceQuota's status lists each resource of its spec twice, in `hard` and in `used`.
_QUOTA_STATUS: Final = SizeLimit(2 * _AMOUNTS.most, "amounts of resources in its status")
_ROLE_SELECTORS: Final = SizeLimit(500, "selectors of roles")
_TAINTS: Final = SizeLimit(300, "taints")
_RESOURCE_NAMES: Final = SizeLimit(2_000, "short names and categories")

# The limit that each field counts towards, by the names of the protobuf message and of the field.
_LIMITS: Final = {
    ("ObjectMeta", "labels"): _LABELS,
    ("LabelSelector", "matchLabels"): _SELECTORS,
    ("LabelSelector", "matchExpressions"): _SELECTORS,
    ("NodeSelectorTerm", "matchExpressions"): _SELECTORS,
    ("NodeSelectorTerm", "matchFields"): _SELECTORS,
    ("PodAffinityTerm", "namespaces"): _SELECTORS,
    ("PodAffinityTerm", "matchLabelKeys"): _SELECTORS,
    ("PodAffinityTerm", "mismatchLabelKeys"): _SELECTORS,
    ("TopologySpreadConstraint", "matchLabelKeys"): _SELECTORS,
    ("PodSpec", "nodeSelector"): _SELECTORS,
    ("Scheduling", "nodeSelector"): _SELECTORS,
    ("ServiceSpec", "selector"): _SELECTORS,
    ("ReplicationControllerSpec", "selector"): _SELECTORS,
    ("PodSpec", "topologySpreadConstraints"): _PLACEMENT,
    ("NodeAffinity", "preferredDuringSchedulingIgnoredDuringExecution"): _PLACEMENT,
    **{
        (message, f"{strength}DuringSchedulingIgnoredDuringExecution"): _PLACEMENT
        for message in ("PodAffinity", "PodAntiAffinity")
        for strength in ("required", "preferred")
    },
    ("PodSpec", "volumes"): _REFERENCES,
    ("ProjectedVolumeSource", "sources"): _REFERENCES,
    ("Container", "envFrom"): _REFERENCES,
    ("EphemeralContainerCommon", "envFrom"): _REFERENCES,
    ("PodSpec", "imagePullSecrets"): _REFERENCES,
    ("ServiceAccount", "imagePullSecrets"): _REFERENCES,
    ("ResourceRequirements", "limits"): _AMOUNTS,
    ("ResourceRequirements", "requests"): _AMOUNTS,
    ("PodSpec", "overhead"): _AMOUNTS,
    ("Overhead", "podFixed"): _AMOUNTS,
    ("LimitRangeItem", "default"): _AMOUNTS,
    ("LimitRangeItem", "defaultRequest"): _AMOUNTS,
    ("NodeStatus", "capacity"): _AMOUNTS,
    ("NodeStatus", "allocatable"): _AMOUNTS,
    ("ResourceQuotaSpec", "hard"): _AMOUNTS,
    ("ResourceQuotaStatus", "hard"): _QUOTA_STATUS,
    ("ResourceQuotaStatus", "used"): _QUOTA_STATUS,
    ("PodSpec", "containers"): _CONTAINERS,
    ("PodSpec", "initContainers"): _CONTAINERS,
    ("PodSpec", "ephemeralContainers"): _CONTAINERS,
    ("PodSpec", "tolerations"): _TOLERATIONS,
    ("Scheduling", "tolerations"): _TOLERATIONS,
    ("NodeSpec", "taints"): _TAINTS,
    ("AggregationRule", "clusterRoleSelectors"): _ROLE_SELECTORS,
    ("ServiceSpec", "externalIPs"): _ADDRESSES,
    ("ServiceSpec", "loadBalancerSourceRanges"): _ADDRESSES,
    ("LoadBalancerStatus", "ingress"): _ADDRESSES,
    ("CustomResourceDefinitionNames", "shortNames"): _RESOURCE_NAMES,
    ("CustomResourceDefinitionNames", "categories"): _RESOURCE_NAMES,
}
# Nothing inside these messages is counted. A NetworkPolicy's peers need no limit, because the server converts
# a large policy to rules in a worker thread. A CRD's JSONSchemaProps has none of the fields above.
_SKIPPED: Final = ("NetworkPolicyPeer", "JSONSchemaProps")


def exceeded_size(new: ApiObject, old: ApiObject | None) -> SizeLimit | None:
    """Returns a limit that `new` exceeds, or None. A limit is ignored if `old` had at least as many items."""
    exceeded = {limit: count for limit, count in _sizes(new).items() if count > limit.most}
    old_sizes = _sizes(old) if exceeded and old is not None else Counter()
    return next((limit for limit, count in exceeded.items() if count > old_sizes[limit]), None)


def _sizes(obj: Message) -> Counter[SizeLimit]:
    sizes: Counter[SizeLimit] = Counter()
    pending = [obj]
    while pending:
        message = pending.pop()
        for field, value in message.ListFields():
            limit = _LIMITS.get((message.DESCRIPTOR.name, field.name))
            if limit is not None:
                sizes[limit] += len(value)
            if field.message_type is not None and _may_hold_limited_fields(field.message_type):
                pending += value if field.is_repeated else [value]
    return sizes


def _may_hold_limited_fields(message: Descriptor) -> bool:
    return message.name not in _SKIPPED and not message.GetOptions().map_entry
