"""The checks of a single machine, which `orchestra doctor` and `orchestra fleet up` share.

Each check is a pure function of the machine's facts and its purpose.
"""

import shlex
from collections.abc import Callable, Iterable, Iterator
from typing import Final

from orchestra.hosts.doctor.clocks import own_clock_problems
from orchestra.hosts.doctor.facts import DiskFacts, MachineFacts
from orchestra.hosts.doctor.firewalls import accept_pods_commands
from orchestra.hosts.doctor.kernel_modules import extra_modules_problem, next_kernel_problems
from orchestra.hosts.doctor.purpose import VXLAN_PORT, MachinePurpose
from orchestra.hosts.services.layout import AGENT, MASTER
from orchestra.objects.problems.problem import Problem, Severity, worst_first

MIB: Final = 1 << 20
# With less free space for a data directory, the problem is fatal.
_DATA_BYTES_MIN: Final = 64 * MIB
# With less than this, it is a warning.
_DATA_BYTES_RECOMMENDED: Final = 1024 * MIB
# The kernel parameter that enables the cgroup memory controller.
_MEMORY_ON: Final = "cgroup_enable=memory"
_MEMORY_PARAMETERS: Final = f"{_MEMORY_ON} cgroup_memory=1"
# A script that enables the cgroup memory controller in the Raspberry Pi's cmdline.txt at "$file". It replaces
# the file atomically, because a Raspberry Pi does not boot from a half-written one.
_ENABLE_MEMORY: Final = rf"""set -e
sed -e '1s/ *cgroup_disable=memory\( \|[[:space:]]*$\)/\1/' -e '1s/ *{_MEMORY_ON}//g' \
    -e '1s/ *cgroup_memory=[01]//g' -e '1s/[[:space:]]*$/ {_MEMORY_PARAMETERS}/' "$file" >"$file.new"
[ -e "$file.before-orchestra" ] || cp "$file" "$file.before-orchestra"
sync "$file.new"
mv "$file.new" "$file"
sync "$file" "$(dirname "$file")"
"""
_NFT_VERSION_MIN: Final = (1, 0)
# The command that installs nft, by package manager.
_INSTALL_NFT: Final = {
    "apt-get": "apt-get update && apt-get install -y nftables",
    "dnf": "dnf install -y nftables",
    "apk": "apk add nftables",
}
# For each value of an SELinux boolean that forbids it, the one that allows it: in Debian, and in Fedora.
_ALLOW_EXECUTABLE_MEMORY: Final = {"allow_execmem=0": "allow_execmem=1", "deny_execmem=1": "deny_execmem=0"}
_WITHOUT_UNIX_FILES: Final = frozenset(("vfat", "msdos", "exfat"))
# overlayfs refuses a writable layer on these.
_WITHOUT_WRITABLE_LAYERS: Final = frozenset(("overlay", "nfs", "nfs4", "cifs", "ecryptfs"))
_ZFS_WITH_WRITABLE_LAYERS: Final = (2, 2)
_MOVE: Final = "put the agent's --data-dir on ext4, XFS or Btrfs"


def host_problems(facts: MachineFacts, purpose: MachinePurpose) -> list[Problem]:
    """Returns the problems that keep a machine from working well in its roles, the fatal ones first."""
    return worst_first(each for check in host_checks(facts, purpose).values() for each in check())


def host_checks(facts: MachineFacts, purpose: MachinePurpose) -> dict[str, Callable[[], Iterable[Problem]]]:
    """Returns the checks that apply to a machine, by what they check."""
    if not purpose.roles:
        return {}
    if facts.system != "Linux":
        cause = f"the machine runs {facts.system}, and masters and agents need Linux"
        return {
            "the system": lambda: [
                Problem("machine/system", Severity.FATAL, cause, "use a virtual machine with Linux")
            ]
        }
    checks: dict[str, Callable[[], Iterable[Problem]]] = {
        "the ports": lambda: _port_problems(facts, purpose),
        "the disks": lambda: _data_disk_problems(facts, purpose),
        "the clock": lambda: own_clock_problems(facts, is_master=MASTER in purpose.roles),
        "the advertised address": lambda: _advertised_address_problems(facts, purpose),
    }
    if AGENT in purpose.roles:
        checks["the architecture"] = lambda: _architecture_problems(facts)
        checks["the file system"] = lambda: _file_system_problems(facts, purpose.data_dir(AGENT))
        checks["the control groups"] = lambda: _cgroup_problems(facts)
        if facts.selinux_booleans:
            checks["SELinux"] = lambda: _selinux_problems(facts)
    if purpose.has_pod_network:
        checks["the network tools"] = lambda: _network_tool_problems(facts)
        checks["the firewall"] = lambda: _firewall_problems(facts)
    return checks


def _advertised_address_problems(facts: MachineFacts, purpose: MachinePurpose) -> Iterator[Problem]:
    # The host in the master's --advertise=HOST:PORT, or "" without that flag.
    address = purpose.flag(MASTER, "advertise").rpartition(":")[0].strip("[]")
    if facts.lacks_address(address) and purpose.flag(MASTER, "follow-address").lower() != "true":
        yield Problem(
            "machine/address/advertised",
            Severity.WARNING,
            f"the master advertises {address}, but the machine has {facts.address}",
            "run `orchestra fleet up` in a fleet, or correct --advertise unless a router translates it",
        )


def _architecture_problems(facts: MachineFacts) -> Iterator[Problem]:
    if facts.kernel_arch in ("aarch64", "x86_64") and facts.user_arch != facts.kernel_arch:
        yield Problem(
            "machine/architecture",
            Severity.WARNING,
            f"the kernel is {facts.kernel_arch} but the programs are {facts.user_arch}, "
            "and many images have no build for 32 bits",
            "install the 64-bit edition of the operating system",
        )


def _cgroup_problems(facts: MachineFacts) -> Iterator[Problem]:
    """Yields problems for the cgroup controllers that pods' resource limits need and the machine lacks."""
    missing = [name for name in ("cpu", "memory", "pids") if name not in facts.controllers]
    if len(missing) == 3:
        yield Problem(
            "machine/cgroups",
            Severity.WARNING,
            "no control groups are available, so pods' limits do not hold",
            "mount them at each boot: `mount -t cgroup2 none /sys/fs/cgroup` "
            "(OpenRC: `rc-update add cgroups`)",
        )
        return
    for name in missing:
        cause = f"the kernel's {name} controller is off, so limits on {name} do not hold"
        if name == "memory":
            cause = "the kernel's memory controller is off, so a pod can pass its limit before it is ended"
        if name == "memory" and facts.boot_file and _MEMORY_ON not in facts.kernel_cmdline:
            remedy = f"add `{_MEMORY_PARAMETERS}` to the first line of {facts.boot_file}, and reboot"
            if _MEMORY_ON in facts.boot_cmdline:
                remedy = f"reboot: {facts.boot_file} switches it on already"
            fix = f"file={shlex.quote(facts.boot_file)}\n{_ENABLE_MEMORY}"
            yield Problem(
                f"machine/cgroups/{name}", Severity.WARNING, cause, remedy, fix=fix, needs_reboot=True
            )
        elif f"cgroup_disable={name}" in facts.kernel_cmdline:
            remedy = f"take `cgroup_disable={name}` off the kernel's command line, and reboot"
            yield Problem(f"machine/cgroups/{name}", Severity.WARNING, cause, remedy)
        else:
            yield Problem(
                f"machine/cgroups/{name}",
                Severity.WARNING,
                cause,
                "boot a kernel that has it, or delegate it if this is a container",
            )


def _selinux_problems(facts: MachineFacts) -> Iterator[Problem]:
    # There is no automatic fix, because the boolean applies to other programs of the machine too.
    for current in sorted(facts.selinux_booleans & _ALLOW_EXECUTABLE_MEMORY.keys()):
        yield Problem(
            "machine/selinux",
            Severity.FATAL,
            "SELinux forbids executable memory, which HAProxy needs, as do pods with Java or Node.js",
            f"run `setsebool -P {_ALLOW_EXECUTABLE_MEMORY[current]}`, which affects other programs too",
        )


def _port_problems(facts: MachineFacts, purpose: MachinePurpose) -> Iterator[Problem]:
    """Yields a problem for each needed port that is in use. Roles that are installed already are skipped."""
    for port in purpose.ports_to_be_bound:
        program = facts.ports.get((port.protocol, port.number))
        if program is None:
            continue
        cause = f"{program or 'something else'} has {port}, which {port.use} needs"
        if port == VXLAN_PORT:
            # This is not fatal: nodes on one network need no VXLAN, and VXLAN devices can share the port.
            remedy = (
                "stop that program" if program else "look for another tunnel: `ip -d link show type vxlan`"
            )
            yield Problem(f"machine/port/{port.number}", Severity.WARNING, cause, remedy)
        elif port == purpose.kubelet_port:
            # The agent then takes another port, which not every scraper looks up.
            remedy = "stop that program if Prometheus' operator is to scrape this node, or set --kubelet-port"
            yield Problem(f"machine/port/{port.number}", Severity.WARNING, cause, remedy)
        else:
            flag = "--listen" if port == purpose.api_port else "--peer-listen"
            which = "that program" if program else "the program (`ss -ltnp` as root names it)"
            yield Problem(
                f"machine/port/{port.number}",
                Severity.FATAL,
                cause,
                f"stop {which}, or give the master another {flag}",
            )


def unwritable_disk_problem(disk: DiskFacts, needed_bytes: int) -> Problem | None:
    """Returns a problem if `needed_bytes` cannot be written to a disk.

    The problem names the disk and not a folder, so that it is reported only once for folders on one disk.
    """
    disk_name = f"the disk at {disk.mount}"
    mount = shlex.quote(disk.mount)
    if "ro" in disk.options:
        remedy = f"look for disk errors in `dmesg`; if there are none: `mount -o remount,rw {mount}`"
        return Problem("machine/disk/read-only", Severity.FATAL, f"{disk_name} is read-only", remedy)
    if not disk.has_inodes:  # No inode is free.
        remedy = f"delete files: `du -x --inodes -d2 {mount}` shows where most are"
        return Problem(
            "machine/disk/inodes", Severity.FATAL, f"{disk_name} has no inode left for a new file", remedy
        )
    return _low_space_problem(disk, is_fatal=True) if disk.free_bytes < needed_bytes else None


def _low_space_problem(disk: DiskFacts, *, is_fatal: bool) -> Problem:
    return Problem(
        "machine/disk/space",
        Severity.FATAL if is_fatal else Severity.WARNING,
        f"the disk at {disk.mount} has only {disk.free_bytes // MIB} MiB free",
        f"make room for 1 GiB or more: `du -xh -d2 {shlex.quote(disk.mount)}` shows what takes it",
    )


def _data_disk_problems(facts: MachineFacts, purpose: MachinePurpose) -> Iterator[Problem]:
    """Yields the problems of the disks that hold the roles' data directories."""
    disks = {
        role: disk for role in sorted(purpose.roles) if (disk := facts.disks.get(purpose.data_dir(role)))
    }
    by_mount_point = {disk.mount: disk for disk in disks.values()}
    for disk in by_mount_point.values():
        if problem := unwritable_disk_problem(disk, _DATA_BYTES_MIN):
            yield problem
        elif disk.free_bytes < _DATA_BYTES_RECOMMENDED:
            yield _low_space_problem(disk, is_fatal=False)
    if MASTER in disks and "tmpfs" in disks[MASTER].options:
        cause = f"{purpose.data_dir(MASTER)} is in memory, so the master loses its store at each reboot"
        yield Problem("machine/disk/in-memory", Severity.WARNING, cause, "mount a disk there")


def missing_nft_problems(facts: MachineFacts) -> Iterator[Problem]:
    """Yields a problem if the machine lacks nft. Its fix installs the package."""
    if "nft" not in facts.programs:
        command = next((line for name, line in _INSTALL_NFT.items() if name in facts.programs), "")
        yield Problem(
            "machine/nft/missing",
            Severity.WARNING,
            "the program nft is missing, so pods get no addresses of their own",
            "install the package nftables",
            fix=f"export DEBIAN_FRONTEND=noninteractive; {command}" if command else "",
        )


def _network_tool_problems(facts: MachineFacts) -> Iterator[Problem]:
    yield from missing_nft_problems(facts)
    if () < facts.nft_version < _NFT_VERSION_MIN:
        yield Problem(
            "machine/nft/version",
            Severity.WARNING,
            f"nft {'.'.join(map(str, facts.nft_version))} is too old, so pods get no addresses of their own",
            "install nftables 1.0.2 or newer, or upgrade the distribution",
        )
    if facts.missing_modules:
        # The modules `*_queue` (NFQUEUE) are needed only to delay connections to a workload that is scaled to
        # zero.
        only_queues = all(name.endswith("_queue") for name in facts.missing_modules)
        feature = "scaling to zero" if only_queues else "the pod network"
        yield extra_modules_problem(
            facts,
            f"the kernel lacks modules that {feature} uses: {', '.join(facts.missing_modules)}",
            kernel=facts.kernel,
            otherwise="install the kernel's extra modules, or boot a kernel that has them",
        )
    modules = ["veth", "bridge", "nf_tables", "vxlan"]
    if facts.is_in_mesh:
        modules.append("wireguard")
    yield from next_kernel_problems(facts, modules, "the pod network")


def _firewall_problems(facts: MachineFacts) -> Iterator[Problem]:
    """Yields a problem if the machine's own nftables rules drop pods' packets.

    An agent that detects such drops when it sets up the pod network runs without that network.
    """
    # The agent adds its own rules to firewalld, and to the chains of iptables, Docker and ufw.
    chains = [each for each in facts.firewalls if each.owner == "nftables" and not each.has_pod_rule]
    if chains:
        commands = "; ".join(dict.fromkeys(line for each in chains for line in accept_pods_commands(each)))
        direction = "forwarded" if any(each.hook == "forward" for each in chains) else "incoming"
        yield Problem(
            f"machine/firewall/{direction}",
            Severity.WARNING,
            f"nftables drops {direction} packets, so pods get no addresses of their own",
            f"run `{commands}` now and at each boot",
        )


def _file_system_problems(facts: MachineFacts, data_dir: str) -> Iterator[Problem]:
    """Yields what the agent cannot do on the file system that holds `data_dir`."""
    disk = facts.disks.get(data_dir)
    if disk is None:
        return
    for name in disk.options & _WITHOUT_UNIX_FILES:
        cause = (
            f"{data_dir} is on {name}, which cannot hold the links, owners and sockets that an agent needs"
        )
        yield Problem("machine/disk/layers", Severity.FATAL, cause, _MOVE)
    remedies = dict.fromkeys(disk.options & _WITHOUT_WRITABLE_LAYERS, _MOVE)
    if "overlay" in remedies:
        remedies["overlay"] += ", or in a container on a volume"
    if "zfs" in disk.options and () < facts.zfs_version < _ZFS_WITH_WRITABLE_LAYERS:
        remedies["zfs"] = f"upgrade to OpenZFS 2.2, or {_MOVE}"
    for name, remedy in remedies.items():
        cause = f"{data_dir} is on {name}, so what containers write outside of volumes is kept in memory"
        yield Problem("machine/disk/writable-layers", Severity.WARNING, cause, remedy)
    if "noexec" in disk.options:
        cause = f"{data_dir} is on a disk that is mounted with noexec, so programs in volumes may not run"
        remedy = f"run `mount -o remount,exec {shlex.quote(disk.mount)}`, and remove noexec from /etc/fstab"
        yield Problem("machine/disk/noexec", Severity.WARNING, cause, remedy)
