"""The checks of a machine that belongs to the WireGuard mesh, or is a host of a fleet with several sites."""

from collections.abc import Iterator
from typing import Final

from orchestra.hosts.doctor.facts import MachineFacts
from orchestra.hosts.doctor.firewalls import open_port_remedy
from orchestra.hosts.doctor.purpose import WIREGUARD_PORT
from orchestra.objects.problems.problem import Problem, Severity

# The command that installs wireguard-go, by package manager.
_INSTALL_COMMANDS: Final = {
    "apt-get": "apt-get update && apt-get install -y wireguard-go",
    "apk": "apk add wireguard-go",
}


def implementation_problems(facts: MachineFacts, *, has_wireguard_go: bool) -> Iterator[Problem]:
    """Yields a problem if the machine can run neither the kernel's WireGuard nor wireguard-go."""
    if facts.has_kernel_wireguard:
        return
    if not facts.has_tun:
        yield Problem(
            "machine/wireguard/tun",
            Severity.FATAL,
            "the kernel has no WireGuard, and wireguard-go needs /dev/net/tun, which is missing",
            "run `modprobe wireguard` on the container's host"
            if facts.is_container
            else "run `modprobe tun`; if this is a container, give it that device",
        )
    elif not has_wireguard_go:
        command = next((line for name, line in _INSTALL_COMMANDS.items() if name in facts.programs), "")
        yield Problem(
            "machine/wireguard/missing",
            Severity.FATAL,
            "the kernel has no WireGuard, and wireguard-go is not installed, so other sites are unreachable",
            f"run `{command}`" if command else "install wireguard-go, or a kernel of version 5.6 or newer",
            fix=f"export DEBIAN_FRONTEND=noninteractive; {command}" if command else "",
        )


def mesh_firewall_problems(facts: MachineFacts) -> Iterator[Problem]:
    """Yields a problem if the machine's firewall seems to drop WireGuard's packets from other nodes."""
    closed = [each for each in facts.firewalls if each.blocks(WIREGUARD_PORT.number)]
    if closed:
        cause = f"{closed[0].owner} has no rule for {WIREGUARD_PORT}, which {WIREGUARD_PORT.use} needs"
        yield Problem(
            "machine/firewall/wireguard", Severity.WARNING, cause, open_port_remedy(closed, WIREGUARD_PORT)
        )
