"""The checks of `orchestra doctor` for the nodes' proxies."""

import os
from collections import defaultdict
from collections.abc import Iterator, Mapping, Sequence
from typing import Final

from orchestra.features.ingress.model.exposing import unresolved_warnings
from orchestra.features.ingress.model.haproxy_program import (
    HAProxyProgram,
    NoHAProxy,
    find_haproxy,
    format_version,
    haproxy_remedy,
)
from orchestra.hosts.doctor.edge import web_port_findings
from orchestra.hosts.doctor.facts import MachineFacts
from orchestra.hosts.doctor.purpose import MachinePurpose
from orchestra.hosts.services.layout import AGENT
from orchestra.objects.findings.finding import Finding, abbreviate_names
from orchestra.objects.pods.readiness import is_ready
from orchestra.pb import core

# Maps the reason of each warning Event about a node's proxy to the reason of the Event that reports recovery.
_RECOVERY_REASONS: Final = {"ProxyFailed": "ProxyWorks", "ProxyPortTaken": "ProxyPortServed"}


def route_findings(facts: MachineFacts, purpose: MachinePurpose, *, has_routes: bool) -> list[Finding]:
    """Returns the problems that keep this machine's agent from serving Ingress and Gateway routes.

    `has_routes` says that the cluster is known to have routes. Without routes, nothing is checked.
    """
    # The user may lack the credentials to ask the cluster whether it has routes. So also look for the file
    # DATA_DIR/kept/proxy, in which the agent saves the routes once it has received any.
    if AGENT not in purpose.roles or not (
        has_routes or os.path.exists(f"{purpose.data_dir(AGENT)}/kept/proxy")
    ):
        return []
    # --proxy-ports moves the routes away from ports 80 and 443.
    findings = [] if purpose.flag(AGENT, "proxy-ports") else list(web_port_findings(facts))
    try:
        findings += haproxy_version_findings(find_haproxy(), haproxy_remedy(is_installed=True))
    except NoHAProxy as missing:
        findings.append(
            Finding(f"{missing.why}, so this machine serves no routes", missing.remedy, is_fatal=False)
        )
    return findings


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
