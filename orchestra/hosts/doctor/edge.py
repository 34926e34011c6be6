"""The checks of `orchestra doctor` for the nodes' proxies and for NetworkPolicies."""

import re
from collections import defaultdict
from collections.abc import Iterator, Mapping, Sequence
from typing import Final

from orchestra.features.ingress.model.exposing import unresolved_warnings
from orchestra.features.ingress.model.haproxy_program import HAProxyProgram, format_version
from orchestra.hosts.doctor.facts import MachineFacts
from orchestra.hosts.doctor.firewalls import open_port_remedy
from orchestra.hosts.doctor.purpose import WEB_PORTS
from orchestra.objects.findings.finding import Finding, abbreviate_names
from orchestra.objects.pods.network import why_no_policies
from orchestra.objects.pods.readiness import is_ready
from orchestra.pb import core

# Maps the reason of each warning Event about a node's proxy to the reason of the Event that reports recovery.
_RECOVERY_REASONS: Final = {"ProxyFailed": "ProxyWorks", "ProxyPortTaken": "ProxyPortServed"}


def web_port_findings(facts: MachineFacts) -> Iterator[Finding]:
    """Yields the problems that keep clients from reaching a node's proxy on ports 80 and 443."""
    # In other firewalls, the agent opens the ports itself.
    chains = [each for each in facts.firewalls if each.owner == "nftables"]
    for port in WEB_PORTS:
        # The name of the listening program is known only to root. If it is haproxy, it is the node's proxy.
        program = facts.ports.get((port.protocol, port.number))
        if program and not re.match(r"haproxy\b", program):
            remedy = "stop that program, or give the agent other --proxy-ports"
            yield Finding(f"{program} has {port}, which {port.use} needs", remedy, is_fatal=False)
        if closed := [each for each in chains if each.blocks(port.number)]:
            problem = f"{closed[0].owner} has no rule for {port}, so other machines do not reach routes there"
            yield Finding(problem, open_port_remedy(closed, port), is_fatal=False)


def haproxy_version_findings(program: HAProxyProgram, remedy: str) -> Iterator[Finding]:
    """Yields a finding if the best HAProxy that a machine has is of an untested version."""
    if not program.is_tested:
        problem = (
            f"{program.command[0]} is HAProxy {format_version(program.version)}, with which Orchestra has "
            "not been tested, so routes may misbehave"
        )
        yield Finding(problem, remedy, is_fatal=False)


def proxy_findings(nodes: Sequence[core.Node], events: Sequence[core.Event]) -> Iterator[Finding]:
    """Yields one finding for each kind of proxy failure that Ready nodes have reported and still have."""
    # The Events by the node's name and their reason.
    by_node = defaultdict(list)
    for each in events:
        by_node[each.involvedObject.name, each.reason].append(each)
    names = [each.metadata.name for each in nodes if is_ready(each)]
    for reason, recovery in _RECOVERY_REASONS.items():
        unresolved = {}
        for name in names:
            if warnings := unresolved_warnings(by_node[name, reason] + by_node[name, recovery], recovery):
                unresolved[name] = warnings
        if unresolved:
            first, *others = unresolved
            also = f" (and {abbreviate_names(others)} too)" if others else ""
            yield Finding(
                unresolved[first][0].message + also, "run `orchestra doctor` as root there", is_fatal=False
            )


def unreachable_port_findings(failures: Mapping[int, str]) -> Iterator[Finding]:
    """Yields a finding for each of the proxy's ports that this machine cannot connect to.

    The port may be blocked on purpose. `failures` maps each port that was tried to the reason why the
    connection failed, or to "" if it succeeded.
    """
    for port, why in failures.items():
        if why:
            remedy = (
                f"if it should, open TCP port {port} in the nodes' firewalls and in the routers on the way"
            )
            yield Finding(f"Ingresses are served, but {why}", remedy, is_fatal=False)


def policy_findings(nodes: Sequence[core.Node]) -> Iterator[Finding]:
    """Yields a finding if some Ready nodes cannot enforce NetworkPolicies.

    The scheduler keeps pods that a policy selects off such nodes. Call this only if the cluster has policies.
    """
    # By node name: the reason why the node cannot enforce them.
    unable = {}
    for node in filter(is_ready, nodes):
        if why := why_no_policies(node):
            unable[node.metadata.name] = why
    if unable:
        first, why = next(iter(unable.items()))
        yield Finding(
            f"network policies are not enforced on {abbreviate_names(list(unable))} ({first}: {why}), "
            "so pods that a policy selects do not go there",
            "run `orchestra doctor` as root there",
            is_fatal=False,
        )
