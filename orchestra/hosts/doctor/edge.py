"""The checks of `orchestra doctor` for a node's web ports and for NetworkPolicies."""

import re
from collections.abc import Iterator, Sequence

from orchestra.hosts.doctor.facts import MachineFacts
from orchestra.hosts.doctor.firewalls import open_port_remedy
from orchestra.hosts.doctor.purpose import WEB_PORTS
from orchestra.objects.findings.finding import Finding, abbreviate_names
from orchestra.objects.pods.network import why_no_policies
from orchestra.objects.pods.readiness import is_ready
from orchestra.pb import core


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
