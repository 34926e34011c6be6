"""The checks of `orchestra doctor` for a node's web ports."""

import re
from collections.abc import Iterator

from orchestra.hosts.doctor.facts import MachineFacts
from orchestra.hosts.doctor.firewalls import open_port_remedy
from orchestra.hosts.doctor.purpose import WEB_PORTS
from orchestra.objects.problems.problem import Problem, Severity


def web_port_problems(facts: MachineFacts) -> Iterator[Problem]:
    """Yields the problems that keep clients from reaching a node's proxy on ports 80 and 443."""
    # In other firewalls, the agent opens the ports itself.
    chains = [each for each in facts.firewalls if each.owner == "nftables"]
    for port in WEB_PORTS:
        # The name of the listening program is known only to root. If it is haproxy, it is the node's proxy.
        program = facts.ports.get((port.protocol, port.number))
        if program and not re.match(r"haproxy\b", program):
            remedy = "stop that program, or give the agent other --proxy-ports"
            yield Problem(
                f"machine/port/{port.number}",
                Severity.WARNING,
                f"{program} has {port}, which {port.use} needs",
                remedy,
            )
        if closed := [each for each in chains if each.blocks(port.number)]:
            cause = f"{closed[0].owner} has no rule for {port}, so other machines do not reach routes there"
            yield Problem(
                f"machine/firewall/{port.number}", Severity.WARNING, cause, open_port_remedy(closed, port)
            )
