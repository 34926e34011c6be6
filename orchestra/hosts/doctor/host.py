"""The faults of one machine, as a pure function of its facts."""

import shlex
from collections.abc import Iterator
from typing import Final

from orchestra.hosts.doctor.clocks import own_clock
from orchestra.hosts.doctor.facts import Disk, Facts
from orchestra.hosts.doctor.firewalls import accepting_pods
from orchestra.hosts.doctor.purpose import TUNNEL, Purpose
from orchestra.hosts.services.layout import AGENT, MASTER
from orchestra.objects.findings.finding import Finding, worst_first

MIB: Final = 1 << 20
_DATA_BYTES_MIN: Final = 64 * MIB
_DATA_BYTES_AMPLE: Final = 1024 * MIB
_MEMORY_ON: Final = "cgroup_enable=memory"
_MEMORY_WORDS: Final = f"{_MEMORY_ON} cgroup_memory=1"
# Turns the memory controller on in cmdline.txt. The file is replaced atomically, because a Raspberry Pi does
# not boot from a half-written one.
_ENABLE_MEMORY: Final = rf"""set -e
sed -e '1s/ *cgroup_disable=memory\( \|[[:space:]]*$\)/\1/' -e '1s/ *{_MEMORY_ON}//g' \
    -e '1s/ *cgroup_memory=[01]//g' -e '1s/[[:space:]]*$/ {_MEMORY_WORDS}/' "$file" >"$file.new"
[ -e "$file.before-orchestra" ] || cp "$file" "$file.before-orchestra"
sync "$file.new"
mv "$file.new" "$file"
sync "$file" "$(dirname "$file")"
"""
_INSTALL_NFT: Final = {
    "apt-get": "apt-get update && apt-get install -y nftables",
    "dnf": "dnf install -y nftables",
    "apk": "apk add nftables",
}


def host_findings(facts: Facts, purpose: Purpose) -> list[Finding]:
    """Returns the faults that keep a machine from serving its purpose well, the fatal ones first."""
    if not purpose.roles:
        return []
    if facts.system != "Linux":
        problem = f"the machine runs {facts.system}, and masters and agents need Linux"
        return [Finding(problem, "use a virtual machine with Linux", True)]
    found = [*_ports(facts, purpose), *_data(facts, purpose), *own_clock(facts, MASTER in purpose.roles)]
    found += _advertised(facts, purpose)
    if AGENT in purpose.roles:
        found += [*_architecture(facts), *_control_groups(facts)]
    if purpose.has_pod_network:
        found += [*_network_tools(facts), *_forwarding(facts)]
    return worst_first(found)


def _advertised(facts: Facts, purpose: Purpose) -> Iterator[Finding]:
    address = purpose.flag(MASTER, "advertise").rpartition(":")[0].strip("[]")
    if facts.lacks(address):
        yield Finding(
            f"the master advertises {address}, but the machine has {facts.address}",
            "run `orchestra fleet up` in a fleet, or correct --advertise unless a router translates it",
            False,
        )


def _architecture(facts: Facts) -> Iterator[Finding]:
    if facts.kernel_arch in ("aarch64", "x86_64") and facts.user_arch != facts.kernel_arch:
        yield Finding(
            f"the kernel is {facts.kernel_arch} but the programs are {facts.user_arch}, "
            "and many images have no build for 32 bits",
            "install the 64-bit edition of the operating system",
            False,
        )


def _control_groups(facts: Facts) -> Iterator[Finding]:
    missing = [name for name in ("cpu", "memory", "pids") if name not in facts.controllers]
    if len(missing) == 3:
        yield Finding(
            "no control groups are available, so pods' limits do not hold",
            "mount them at each boot: `mount -t cgroup2 none /sys/fs/cgroup` "
            "(OpenRC: `rc-update add cgroups`)",
            False,
        )
        return
    for name in missing:
        problem = f"the kernel's {name} controller is off, so limits on {name} do not hold"
        if name == "memory":
            problem = "the kernel's memory controller is off, so a pod can pass its limit before it is ended"
        if name == "memory" and facts.boot_file and _MEMORY_ON not in facts.kernel_line:
            remedy = f"add `{_MEMORY_WORDS}` to the first line of {facts.boot_file}, and reboot"
            if _MEMORY_ON in facts.boot_line:
                remedy = f"reboot: {facts.boot_file} switches it on already"
            fix = f"file={shlex.quote(facts.boot_file)}\n{_ENABLE_MEMORY}"
            yield Finding(problem, remedy, False, fix, needs_reboot=True)
        elif f"cgroup_disable={name}" in facts.kernel_line:
            remedy = f"take `cgroup_disable={name}` off the kernel's command line, and reboot"
            yield Finding(problem, remedy, False)
        else:
            yield Finding(problem, "boot a kernel that has it, or delegate it if this is a container", False)


def _ports(facts: Facts, purpose: Purpose) -> Iterator[Finding]:
    for port in purpose.new_ports:
        holder = facts.ports.get((port.protocol, port.number))
        if holder is None:
            continue
        problem = f"{holder or 'something else'} has {port}, which {port.use} needs"
        if port == TUNNEL:
            # Nodes on one network need no tunnel, and the kernel's tunnels can share the port.
            remedy = (
                "stop that program" if holder else "look for another tunnel: `ip -d link show type vxlan`"
            )
            yield Finding(problem, remedy, False)
        else:
            flag = "--listen" if port == purpose.api else "--peer-listen"
            which = "that program" if holder else "the program (`ss -ltnp` as root names it)"
            yield Finding(problem, f"stop {which}, or give the master another {flag}", True)


def unwritable(disk: Disk, needed_bytes: int) -> Finding | None:
    """Returns a finding if `needed_bytes` cannot be written to a disk.

    The finding names the disk and not a folder, so folders on one disk give equal findings.
    """
    named = f"the disk at {disk.mount}"
    mount = shlex.quote(disk.mount)
    if "ro" in disk.options:
        remedy = f"look for disk errors in `dmesg`; if there are none: `mount -o remount,rw {mount}`"
        return Finding(f"{named} is read-only", remedy, True)
    if not disk.has_inodes:
        remedy = f"delete files: `du -x --inodes -d2 {mount}` shows where most are"
        return Finding(f"{named} has no inode left for a new file", remedy, True)
    return _short(disk, is_fatal=True) if disk.free_bytes < needed_bytes else None


def _short(disk: Disk, *, is_fatal: bool) -> Finding:
    return Finding(
        f"the disk at {disk.mount} has only {disk.free_bytes // MIB} MiB free",
        f"make room for 1 GiB or more: `du -xh -d2 {shlex.quote(disk.mount)}` shows what takes it",
        is_fatal,
    )


def _data(facts: Facts, purpose: Purpose) -> Iterator[Finding]:
    disks = {role: disk for role in sorted(purpose.roles) if (disk := facts.disks.get(purpose.data(role)))}
    for disk in {disk.mount: disk for disk in disks.values()}.values():
        if finding := unwritable(disk, _DATA_BYTES_MIN):
            yield finding
        elif disk.free_bytes < _DATA_BYTES_AMPLE:
            yield _short(disk, is_fatal=False)
    if MASTER in disks and "tmpfs" in disks[MASTER].options:
        problem = f"{purpose.data(MASTER)} is in memory, so the master loses its store at each reboot"
        yield Finding(problem, "mount a disk there", False)


def missing_nft(facts: Facts) -> Iterator[Finding]:
    """Yields a finding if the machine lacks nft. Its fix installs the package."""
    if "nft" not in facts.programs:
        command = next((line for name, line in _INSTALL_NFT.items() if name in facts.programs), "")
        yield Finding(
            "the program nft is missing, so pods get no addresses of their own",
            "install the package nftables, and restart the agent if it runs",
            False,
            command and f"export DEBIAN_FRONTEND=noninteractive; {command}",
        )


def _network_tools(facts: Facts) -> Iterator[Finding]:
    yield from missing_nft(facts)
    if facts.missing_modules:
        only_queues = all(name.endswith("_queue") for name in facts.missing_modules)
        user = "scaling to zero" if only_queues else "the pod network"
        yield Finding(
            f"the kernel lacks modules that {user} uses: {', '.join(facts.missing_modules)}",
            "install the kernel's extra modules (Ubuntu on a Raspberry Pi: linux-modules-extra-raspi)",
            False,
        )


def _forwarding(facts: Facts) -> Iterator[Finding]:
    # The agent itself opens the chains of iptables, which are also those of Docker and ufw.
    closed = [
        each for each in facts.firewalls if each.owner in ("nftables", "firewalld") and not each.knows_pods
    ]
    for owner in dict.fromkeys(each.owner for each in closed):
        chains = [each for each in closed if each.owner == owner]
        commands = "; ".join(dict.fromkeys(line for each in chains for line in accepting_pods(each)))
        what = "forwarded" if any(each.hook == "forward" for each in chains) else "incoming"
        when = "" if owner == "firewalld" else " now and at each boot"
        yield Finding(
            f"{owner} drops {what} packets, so pods get no addresses of their own",
            f"run `{commands}`{when}, and restart the agent if it runs",
            False,
        )
