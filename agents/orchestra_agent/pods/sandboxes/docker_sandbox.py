"""Applies the Docker options that concern a whole pod: sysctls, the domain name, and names for its node.

This module is imported only for a pod with the annotation `orchestra.dev/docker-options`.
"""

import ipaddress
import os
from collections.abc import Callable

from orchestra.objects.copying import copy_of
from orchestra.pb import core
from orchestra_agent.network.kernel import netns
from orchestra_agent.pod_model.lifecycle.instructions import RecordEvent
from orchestra_agent.pod_model.spec.docker_containers import (
    allowed_options,
    warning,
    with_host_names,
    with_sandbox_options,
)
from orchestra_agent.pods.context import WorkerContext
from orchestra_agent.pods.sandboxes.network_attachment import NetworkAttachment
from orchestra_agent.runtime.contract import SandboxSpec


def docker_sandbox_spec(
    pod: core.Pod,
    build: Callable[[core.Pod], SandboxSpec],
    network: NetworkAttachment,
    context: WorkerContext,
) -> SandboxSpec:
    """Returns the sandbox's spec, which `build` makes without Docker options. Raises: SecurityFailure."""
    options_by_container = allowed_options(pod)
    warnings = []
    with_aliases = copy_of(pod)
    names = [name for options in options_by_container.values() for name in options.get("hostGateway", ())]
    if names:
        address = _node_address(network, context)
        with_aliases.spec.hostAliases.add(ip=address, hostnames=list(dict.fromkeys(names)))
        if network.has_own_namespace and ipaddress.ip_address(address).is_loopback:
            why = f"an agent without root needs a node address other than {address} for that"
            warnings.append(warning("hostGateway", f"the pod cannot reach its node: {why}"))
    spec = with_host_names(build(with_aliases), options_by_container, os.uname().nodename)
    spec, ignored = with_sandbox_options(spec, options_by_container, network.addresses[0])
    warnings += ignored
    if context.runtime.isolation != "namespaces" and (names or spec.sysctls):
        warnings.append(
            warning("hostGateway, sysctls and domainname", "this node has no namespaces for them")
        )
    for message in warnings:
        context.reporter.record(pod, RecordEvent("Warning", "FieldIgnored", message, container=""))
    return spec


def _node_address(network: NetworkAttachment, context: WorkerContext) -> str:
    """Returns an address at which the pod reaches its node's own programs."""
    layout = context.network.layout
    # The pods' gateway stays the same when the machine's address changes. But that of an agent without root
    # is in a network namespace of the agent, in which the machine's programs do not listen.
    if layout is not None and network.has_own_namespace and not netns.pod_network.is_rootless:
        return str(layout.families[0].gateway)
    return context.node.address
