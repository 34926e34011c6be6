"""The checks of `orchestra doctor` for the nodes' proxies."""

import os
from collections.abc import Iterator, Mapping

from orchestra.features.ingress.model.haproxy_program import (
    HAProxyProgram,
    NoHAProxy,
    find_haproxy,
    format_version,
    haproxy_remedy,
)
from orchestra.hosts.doctor.edge import web_port_problems
from orchestra.hosts.doctor.facts import MachineFacts
from orchestra.hosts.doctor.purpose import MachinePurpose
from orchestra.hosts.services.layout import AGENT
from orchestra.objects.problems.problem import Problem, Severity


def route_problems(facts: MachineFacts, purpose: MachinePurpose, *, has_routes: bool) -> list[Problem]:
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
    problems = [] if purpose.flag(AGENT, "proxy-ports") else list(web_port_problems(facts))
    try:
        problems += haproxy_version_problems(find_haproxy(), haproxy_remedy(is_installed=True))
    except NoHAProxy as missing:
        problems.append(
            Problem(
                "machine/haproxy/missing",
                Severity.WARNING,
                f"{missing.why}, so this machine serves no routes",
                missing.remedy,
            )
        )
    return problems


def haproxy_version_problems(program: HAProxyProgram, remedy: str) -> Iterator[Problem]:
    """Yields a problem if the best HAProxy that a machine has is of an untested version."""
    if not program.is_tested:
        cause = (
            f"{program.command[0]} is HAProxy {format_version(program.version)}, with which Orchestra has "
            "not been tested, so routes may misbehave"
        )
        yield Problem("machine/haproxy/version", Severity.WARNING, cause, remedy)


def unreachable_port_problems(failures: Mapping[int, str]) -> Iterator[Problem]:
    """Yields a problem for each of the proxy's ports that this machine cannot connect to.

    The port may be blocked on purpose. `failures` maps each port that was tried to the reason why the
    connection failed, or to "" if it succeeded.
    """
    for port, why in failures.items():
        if why:
            remedy = (
                f"if it should, open TCP port {port} in the nodes' firewalls and in the routers on the way"
            )
            yield Problem(
                f"machine/route-port/{port}", Severity.WARNING, f"Ingresses are served, but {why}", remedy
            )
