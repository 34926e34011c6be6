"""Admission: the plugins that complete and check a write where that needs other objects, in their order.

A new plugin is a class derived from `contract.Plugin`, and a line in `built_in`.
Source: Kubernetes, "Admission Control".
"""

from collections.abc import Callable
from typing import Any

from orchestra.store.objects.admission.contract import Plugin
from orchestra.store.objects.admission.lookups import Facts
from orchestra.store.objects.admission.plugins.namespaces import NamespaceLifecycle, PodSecurity
from orchestra.store.objects.admission.plugins.network import (
    DefaultIngressClass,
    MissingIngressClass,
    ServiceAddresses,
    ServiceRanges,
)
from orchestra.store.objects.admission.plugins.nodes import NewNodeTaint
from orchestra.store.objects.admission.plugins.pods import (
    DefaultTolerations,
    PodAccount,
    PodPriority,
    PodRuntimeClass,
    PriorityClassRules,
)
from orchestra.store.objects.admission.plugins.quotas import LimitRanger
from orchestra.store.objects.admission.plugins.volumes import (
    ClaimGrowth,
    DefaultStorageClass,
    StorageProtection,
)
from orchestra.store.objects.admission.policy.reviewer import CompiledExpressions
from orchestra.store.objects.allocators.cluster_ips import ClusterIps
from orchestra.store.objects.allocators.node_ports import NodePorts


def built_in(
    facts: Facts, ports: NodePorts, addresses: ClusterIps, suffix: Callable[[], str]
) -> tuple[Plugin[Any], ...]:
    """The plugins of every store. A master's own ones follow them, and quotas come last of all."""
    return (
        NamespaceLifecycle(facts),
        LimitRanger(facts),
        DefaultTolerations(),
        PodAccount(facts, suffix),
        PodSecurity(facts),
        PodPriority(facts),
        PriorityClassRules(facts),
        PodRuntimeClass(facts),
        DefaultStorageClass(facts),
        ClaimGrowth(facts),
        DefaultIngressClass(facts),
        MissingIngressClass(facts),
        CompiledExpressions(),
        ServiceRanges(facts),
        ServiceAddresses(ports, addresses),
    )


def for_the_api() -> tuple[Plugin[Any], ...]:
    """The plugins that begin a controller's work, for a store whose cluster has the controllers."""
    return NewNodeTaint(), StorageProtection()
