"""The checks of a node for mirrored volumes.

Most clusters have no such volumes. So `orchestra doctor` and `orchestra fleet up` run these checks only with
--mirrored, or if they find a volume of that kind. Each problem is a warning. The agent checks the same in
`features/drbd/support.py`, and notices a fix without a restart.
"""

from collections.abc import Iterator
from typing import Final

from orchestra.base.addresses import MIRROR_PORTS
from orchestra.hosts.doctor.facts import MachineFacts
from orchestra.hosts.doctor.firewalls import open_range_command
from orchestra.hosts.doctor.kernel_modules import (
    extra_modules_problem,
    kernel_update_problems,
    next_kernel_problems,
)
from orchestra.hosts.doctor.purpose import MachinePurpose
from orchestra.hosts.services.layout import AGENT
from orchestra.objects.problems.problem import Problem, Severity

_INSTALL_COMMANDS: Final = {
    # drbd-utils recommends a mail server.
    "apt-get": "apt-get update && apt-get install -y --no-install-recommends",
    "dnf": "dnf install -y",
    "apk": "apk add",
}
# The package of each program, for the package managers in the order of _INSTALL_COMMANDS.
_PACKAGES: Final = {
    "drbdsetup": ("drbd-utils", "drbd-utils", "drbd-utils"),
    "drbdmeta": ("drbd-utils", "drbd-utils", "drbd-utils"),
    "mkfs.ext4": ("e2fsprogs", "e2fsprogs", "e2fsprogs"),
    "resize2fs": ("e2fsprogs", "e2fsprogs", "e2fsprogs-extra"),
    "losetup": ("mount", "util-linux", "losetup"),
    "mount": ("mount", "util-linux", "mount"),
    "umount": ("mount", "util-linux", "umount"),
    "modprobe": ("kmod", "kmod", "kmod"),
    "nft": ("nftables", "nftables", "nftables"),
}
_MODULES: Final = frozenset(("drbd", "loop"))
_CONSEQUENCE: Final = "so this machine cannot hold mirrored volumes"


def mirror_problems(facts: MachineFacts, purpose: MachinePurpose) -> Iterator[Problem]:
    """Yields what keeps a machine from holding copies of mirrored volumes."""
    if AGENT not in purpose.roles:
        return
    if facts.is_container:
        cause = f"a container cannot use DRBD, {_CONSEQUENCE}"
        yield Problem(
            "machine/drbd/container",
            Severity.WARNING,
            cause,
            "use a virtual machine, or the StorageClass `replicated`",
        )
        return
    yield from _program_problems(facts)
    yield from _module_problems(facts)
    if "version" in facts.drbd_conflicts:
        cause = f"the kernel module drbd is not version 8.4, {_CONSEQUENCE}"
        remedy = "if nothing else needs DRBD 9, remove its package (drbd-dkms or kmod-drbd9x), and reboot"
        yield Problem("machine/drbd/version", Severity.WARNING, cause, remedy)
    if "resources" in facts.drbd_conflicts:
        cause = f"/etc/drbd.d has other DRBD resources, {_CONSEQUENCE}"
        yield Problem(
            "machine/drbd/other-resources",
            Severity.WARNING,
            cause,
            "remove their *.res files if they are unused",
        )
    yield from _firewall_problems(facts, purpose)


def _installation_problem(cause: str, manager: str, packages: str) -> Problem:
    command = f"{_INSTALL_COMMANDS[manager]} {packages}"
    fix = f"export DEBIAN_FRONTEND=noninteractive; {command}"
    return Problem("machine/drbd/packages", Severity.WARNING, cause, f"run `{command}`", fix=fix)


def _program_problems(facts: MachineFacts) -> Iterator[Problem]:
    missing = [name for name in _PACKAGES if name in facts.missing_for_mirrors]
    if not missing:
        return
    cause = f"{', '.join(missing)} {'are' if len(missing) > 1 else 'is'} missing, {_CONSEQUENCE}"
    for index, manager in enumerate(_INSTALL_COMMANDS):
        if manager in facts.programs:
            packages = dict.fromkeys(_PACKAGES[name][index] for name in missing)
            yield _installation_problem(cause, manager, " ".join(packages))
            return
    yield Problem(
        "machine/drbd/programs",
        Severity.WARNING,
        cause,
        "install drbd-utils, e2fsprogs, util-linux, kmod and nftables",
    )


def _module_problems(facts: MachineFacts) -> Iterator[Problem]:
    missing = sorted(facts.missing_for_mirrors & _MODULES)
    if missing:
        cause = f"the kernel has no module {' or '.join(missing)}, {_CONSEQUENCE}"
        remedy = "boot a kernel that has it, such as the standard one of Debian or Raspberry Pi OS"
        yield extra_modules_problem(facts, cause, kernel=facts.kernel, otherwise=remedy)
    else:
        yield from next_kernel_problems(facts, _MODULES, "mirrored volumes")
        yield from kernel_update_problems(facts, "mirrored volumes")


def _firewall_problems(facts: MachineFacts, purpose: MachinePurpose) -> Iterator[Problem]:
    ports = f"{MIRROR_PORTS[0]}-{MIRROR_PORTS[-1]}"
    for chain in facts.firewalls:
        # An agent with a pod network adds its own rules to firewalld and iptables, which ufw uses too.
        is_opened = purpose.has_pod_network and chain.owner != "nftables"
        if is_opened or not chain.blocks(MIRROR_PORTS[0], MIRROR_PORTS[-1]):
            continue
        command = open_range_command(chain.owner, "tcp", ports, chain.chain)
        cause = f"{chain.owner} has no rule for the TCP ports {ports}, which mirrored volumes need"
        yield Problem(
            "machine/firewall/drbd",
            Severity.WARNING,
            cause,
            f"open them to the ADDRESS of each other node: `{command}`",
        )
