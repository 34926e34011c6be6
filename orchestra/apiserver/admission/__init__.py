"""Admission control: the steps that mutate or refuse a write based on other objects in the cluster.

This module lists the built-in plugins in their order. To add one, derive a class from `contract.Plugin` in
`plugins/`, and add it to `built_in_plugins`.

Source: Kubernetes, "Admission Control".
"""

from collections.abc import Callable
from typing import Any

from orchestra.apiserver.admission.contract import Plugin
from orchestra.apiserver.admission.lookups import LookupCache
from orchestra.apiserver.admission.plugins.devices import DeviceAdminAccess
from orchestra.apiserver.admission.plugins.ingress_classes import (
    AnnotationWarnings,
    DefaultIngressClass,
    IngressWarnings,
    PolicyForOtherController,
    UnservedTraefikRoute,
)
from orchestra.apiserver.admission.plugins.namespaces import (
    NamespaceLifecycle,
    PodSecurity,
    PublishedPortsSecurity,
)
from orchestra.apiserver.admission.plugins.network import (
    DnsSettingsWarnings,
    ServiceAllocation,
    ServiceRanges,
)
from orchestra.apiserver.admission.plugins.nodes import (
    DerivedLeaseExists,
    NewNodeTaint,
    PodTopologyLabels,
    ResizeOnNode,
)
from orchestra.apiserver.admission.plugins.pods import (
    DefaultTolerations,
    PodPriority,
    PodRuntimeClass,
    PodServiceAccount,
    PriorityClassRules,
)
from orchestra.apiserver.admission.plugins.quotas import LimitRanger
from orchestra.apiserver.admission.plugins.stored_templates import (
    DerivedEndpoints,
    ExemptWorkloads,
    StoredTemplates,
)
from orchestra.apiserver.admission.plugins.volumes import (
    ClaimClass,
    ClaimResize,
    DefaultStorageClass,
    StorageProtection,
)
from orchestra.apiserver.admission.policy.reviewer import CompiledExpressions
from orchestra.apiserver.allocators.cluster_ips import ClusterIpAllocator
from orchestra.apiserver.allocators.node_ports import NodePortAllocator


def built_in_plugins(
    lookups: LookupCache,
    ports: NodePortAllocator,
    addresses: ClusterIpAllocator,
    suffix: Callable[[], str],
    ingress_warnings: AnnotationWarnings,
) -> tuple[Plugin[Any], ...]:
    """Returns the plugins that every store of API objects has. A plugin may apply to only some kinds.

    The master adds further plugins, such as those that check the caller's rights. They run after these, and
    ResourceQuotas are checked last.

    lookups: the cache from which plugins read other objects.
    suffix: returns the random suffix for the name of a pod's service account token volume.
    """
    return (
        NamespaceLifecycle(lookups),
        DerivedEndpoints(),
        StoredTemplates(lookups),
        ExemptWorkloads(lookups),
        LimitRanger(lookups),
        # Kubernetes' DefaultTolerationSeconds.
        DefaultTolerations(),
        PodServiceAccount(lookups, suffix),
        PodSecurity(lookups),
        PublishedPortsSecurity(lookups),
        PodPriority(lookups),
        PriorityClassRules(lookups),
        PodRuntimeClass(lookups),
        PodTopologyLabels(lookups),
        DefaultStorageClass(lookups),
        ClaimClass(lookups),
        ClaimResize(lookups),
        DeviceAdminAccess(lookups),
        DerivedLeaseExists(lookups),
        ResizeOnNode(lookups),
        DefaultIngressClass(lookups),
        IngressWarnings(lookups, ingress_warnings),
        DnsSettingsWarnings(lookups),
        PolicyForOtherController(lookups),
        UnservedTraefikRoute(lookups),
        # When an admission policy or a webhook configuration is written, compiles its CEL expressions in a
        # thread. Validation would otherwise compile them itself, and block the event loop.
        CompiledExpressions(),
        ServiceRanges(lookups),
        ServiceAllocation(ports, addresses),
    )


def controller_plugins() -> tuple[Plugin[Any], ...]:
    """Returns the plugins that add a taint or a finalizer which a controller later removes.

    They are separate from `built_in_plugins`, because a store without controllers must not use them: nothing
    would remove what they add.
    """
    return NewNodeTaint(), StorageProtection()
