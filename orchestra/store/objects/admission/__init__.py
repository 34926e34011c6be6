"""Admission control: the steps that mutate or refuse a write based on other objects in the cluster.

This module lists the built-in plugins in their order. To add one, derive a class from `contract.Plugin` in
`plugins/`, and add it to `built_in_plugins`. Dynamic admission is in `webhooks/` and `policy/`, and
`reviewing.py` connects both to a write.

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
    """Returns the plugins that every store runs. A master's own plugins run after them, and quotas last.

    suffix: returns the random suffix of a generated name.
    """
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
    """Returns the plugins that add a taint or a finalizer which a controller later removes.

    Only a store whose cluster runs the controllers may use them.
    """
    return NewNodeTaint(), StorageProtection()
