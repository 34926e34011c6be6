"""The checks of a machine that belongs to the WireGuard mesh, or is a host of a fleet with several sites."""

from collections.abc import Iterator
from typing import Final

from orchestra.hosts.doctor.facts import MachineFacts
from orchestra.hosts.doctor.firewalls import open_port_remedy
from orchestra.hosts.doctor.purpose import WIREGUARD_PORT
from orchestra.objects.findings.finding import Finding

# The command that installs wireguard-go, by package manager.
_INSTALL_COMMANDS: Final = {
    "apt-get": "apt-get update && apt-get install -y wireguard-go",
    "apk": "apk add wireguard-go",
}


def implementation_findings(facts: MachineFacts, *, has_wireguard_go: bool) -> Iterator[Finding]:
    """Yields a finding if the machine can run neither the kernel's WireGuard nor wireguard-go."""
    if facts.has_kernel_wireguard:
        return
    if not facts.has_tun:
        yield Finding(
            "the kernel has no WireGuard, and wireguard-go needs /dev/net/tun, which is missing",
            "run `modprobe wireguard` on the container's host"
            if facts.is_container
            else "run `modprobe tun`; if this is a container, give it that device",
            is_fatal=True,
        )
    elif not has_wireguard_go:
        command = next((line for name, line in _INSTALL_COMMANDS.items() if name in facts.programs), "")
        yield Finding(
            "the kernel has no WireGuard, and wireguard-go is not installed, so other sites are unreachable",
            f"run `{command}`" if command else "install wireguard-go, or a kernel of version 5.6 or newer",
            is_fatal=True,
            fix=f"export DEBIAN_FRONTEND=noninteractive; {command}" if command else "",
        )


def mesh_firewall_findings(facts: MachineFacts) -> Iterator[Finding]:
    """Yields a finding if the machine's firewall seems to drop WireGuard's packets from other nodes."""
    closed = [each for each in facts.firewalls if each.blocks(WIREGUARD_PORT.number)]
    if closed:
        problem = f"{closed[0].owner} has no rule for {WIREGUARD_PORT}, which {WIREGUARD_PORT.use} needs"
        yield Finding(problem, open_port_remedy(closed, WIREGUARD_PORT), is_fatal=False)
