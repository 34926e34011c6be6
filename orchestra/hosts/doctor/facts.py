"""Parses the output of the shell script in `script.py` into MachineFacts, the description of one machine.

The script prints lines of the form `KEY VALUE`, and a key may repeat.
"""

import re
from collections import defaultdict
from collections.abc import Iterable, Iterator, Mapping
from dataclasses import dataclass, field
from ipaddress import IPv4Network, ip_address
from typing import Final, NamedTuple

from orchestra.base.errors import OrchestraError
from orchestra.base.system.host_programs import WIREGUARD_GO_NAMES
from orchestra.hosts.doctor.firewalls import FirewallChain, find_dropping_chains
from orchestra.objects.network.sites import is_private

# Maps the two bytes of the field e_machine in an ELF header, in hex and in file order, to the architecture.
_ARCHITECTURES: Final = {"0300": "i686", "2800": "armv7l", "3e00": "x86_64", "b700": "aarch64"}


class DiskFacts(NamedTuple):
    """The file system that holds a folder."""

    # The mount point.
    mount: str
    free_bytes: int
    # Whether an inode is free, so that another file can be created.
    has_inodes: bool = True
    # The file system's type and its mount options.
    options: frozenset[str] = frozenset()


class ClockOffset(NamedTuple):
    """How many seconds the examined machine's clock is ahead of that of the machine that runs `orchestra`.

    It is a range, because the clock was read at an unknown moment while the script ran. The longer the script
    took, the wider the range.
    """

    min_seconds: float = 0.0
    max_seconds: float = 0.0


@dataclass(frozen=True)
class MachineFacts:
    """A description of one machine. A fact that could not be read has its default, which is mostly empty."""

    hostname: str = ""
    machine_id: str = ""
    boot_id: str = ""
    # The operating system and the kernel's architecture, as `uname` prints them.
    system: str = "Linux"
    kernel_arch: str = ""
    # The architecture of the user space. It differs from the kernel's if a 64-bit kernel runs a 32-bit
    # system.
    user_arch: str = ""
    # Whether the machine is a system container, whose kernel, modules and clock are its host's.
    is_container: bool = False
    # Whether that container may not run containers. Only root can find this out.
    lacks_nesting: bool = False
    # The C library: "glibc" or "musl".
    libc: str = ""
    libc_version: tuple[int, ...] = ()
    # The path and the version of the newest Python that the script has found.
    python: str = ""
    python_version: tuple[int, ...] = ()
    # The same for the Python of the installed Orchestra, with all links resolved.
    release_python: str = ""
    release_python_version: tuple[int, ...] = ()
    # The IP address at which other hosts most likely reach the machine.
    address: str = ""
    # The first address of the device with the default route, IPv4 before IPv6.
    default_address: str = ""
    # The IP addresses of all its network interfaces, except for loopback and link-local ones.
    addresses: frozenset[str] = frozenset()
    # The networks that the machine reaches without a router.
    networks: tuple[IPv4Network, ...] = ()
    # The MAC address of the default router. It tells apart two networks with the same range.
    router_mac: str = ""
    # The address from which the SSH connection has come, as the machine sees it.
    ssh_client: str = ""
    # The ports in use, by protocol and number. Each value names the listening program, or is "" if unknown.
    ports: Mapping[tuple[str, int], str] = field(default_factory=dict)
    # The firewall chains that drop packets by default.
    firewalls: tuple[FirewallChain, ...] = ()
    # Which of nft, apt-get, dnf, apk, wireguard-go and wireguard are installed.
    programs: frozenset[str] = frozenset()
    # The available cgroup controllers, such as "memory". With cgroup v1 they are read from the mount options
    # of the cgroup file systems, so the set also has other options, such as "rw".
    controllers: frozenset[str] = frozenset()
    # The kernel modules that pod networking needs, and that cannot be loaded.
    missing_modules: tuple[str, ...] = ()
    # The running kernel's release, and for each installed kernel those of its modules that a node may use.
    kernel: str = ""
    kernel_modules: Mapping[str, frozenset[str]] = field(default_factory=dict)
    # The installed Debian packages of kernels and of their extra modules, each with its field Depends.
    kernel_packages: Mapping[str, str] = field(default_factory=dict)
    # Whether the machine has systemd, OpenRC or a cron that can start a service at boot.
    starts_services: bool = False
    # Some booleans of SELinux, such as "allow_execmem=0". It is empty unless the policy is enforced.
    selinux_booleans: frozenset[str] = frozenset()
    has_kernel_wireguard: bool = False
    # Whether /dev/net/tun exists, which wireguard-go needs.
    has_tun: bool = False
    # Whether the machine's agent has keys for the mesh.
    is_in_mesh: bool = False
    # Whether the machine has a copy of a mirrored volume.
    has_mirrored_volumes: bool = False
    # The programs and kernel modules that mirrored volumes need, and that are missing.
    missing_for_mirrors: frozenset[str] = frozenset()
    # Signs that DRBD serves another purpose: "version" if it is not 8.4, and "resources" in /etc/drbd.d.
    drbd_conflicts: frozenset[str] = frozenset()
    # The distribution and its ancestors, as /etc/os-release names them, such as "ubuntu" and "debian".
    distributions: frozenset[str] = frozenset()
    # The running kernel's command line.
    kernel_cmdline: str = ""
    # The path of a Raspberry Pi's cmdline.txt, and the kernel command line that it sets for the next boot.
    boot_file: str = ""
    boot_cmdline: str = ""
    # The file system of each folder that the script was asked about, by that folder.
    disks: Mapping[str, DiskFacts] = field(default_factory=dict)
    # The version of the kernel's ZFS module, if it is loaded.
    zfs_version: tuple[int, ...] = ()
    nft_version: tuple[int, ...] = ()
    clock: ClockOffset = field(default_factory=ClockOffset)
    # Seconds since /etc/passwd was written, by the machine's own clock. That write is certainly in the past,
    # so a negative value shows that the clock is behind.
    system_age_seconds: int = 0
    # The lines of `timedatectl show`, such as "NTP=yes".
    time_settings: frozenset[str] = frozenset()

    @property
    def has_wireguard_go(self) -> bool:
        """Whether wireguard-go is installed on the system. A copy from `orchestra fleet` does not count."""
        return not self.programs.isdisjoint(WIREGUARD_GO_NAMES)

    def lacks_address(self, address: str) -> bool:
        """Whether an address is certainly not one of the machine's, so that others cannot reach it there.

        It returns False when in doubt: for a host name, and for a public address of a machine that has only
        private ones, because cloud providers map public addresses with NAT.
        """
        try:
            wanted = ip_address(address)
            own = [ip_address(each) for each in self.addresses]
        except ValueError:
            return False
        if not own or wanted in own or wanted.is_loopback:
            return False
        return is_private(wanted) or any(
            not is_private(each) and each.version == wanted.version for each in own
        )


def parse_facts(output: str, started_at: float, finished_at: float) -> MachineFacts:
    """Parses the script's output.

    `started_at` and `finished_at` are this process's Unix time before and after the script ran.

    Raises: OrchestraError.
    """
    lines: defaultdict[str, list[str]] = defaultdict(list)
    for line in output.splitlines():
        key, _, value = line.partition(" ")
        lines[key].append(value.strip())
    # The script prints the key "end" last.
    if not lines["end"]:
        raise OrchestraError(f"the machine's shell did not finish the checks: it said {output[-200:]!r}")
    try:
        return _build_facts(lines, started_at, finished_at)
    except ValueError as error:
        raise OrchestraError(f"cannot understand what the machine says about itself: {error}") from None


def _build_facts(lines: Mapping[str, list[str]], started_at: float, finished_at: float) -> MachineFacts:
    """Builds the facts from the values of the script's output, by key."""

    def joined(key: str) -> str:
        return " ".join(lines[key])

    system, *hostname, kernel_arch = joined("uname").split()
    version, python = max(
        ((_version(line), line.partition(" ")[2]) for line in lines["python"]), default=((), "")
    )
    clock = int(joined("clock"))
    passwd_written_at = joined("written")
    libc = joined("libc").lower()
    # The third word of SSH_CONNECTION is the address at which the SSH connection arrived. The key "address"
    # has the addresses of the default route's interface, followed by those of `hostname -I`.
    address_candidates = [*joined("ssh").split()[2:3], *lines["address"]]
    return MachineFacts(
        hostname=" ".join(hostname),
        machine_id=joined("machine_id"),
        boot_id=joined("boot_id"),
        system=system,
        kernel_arch=kernel_arch,
        user_arch=_user_arch(joined("elf"), kernel_arch),
        is_container=bool(lines["container"]),
        lacks_nesting=bool(lines["no_nesting"]),
        libc=_libc_name(libc),
        libc_version=_version(libc),
        python=python,
        python_version=version,
        release_python=joined("release_python").partition(" ")[2],
        release_python_version=_version(joined("release_python")),
        address=next(filter(_is_reachable, address_candidates), ""),
        default_address="".join(lines["address"][:1]),
        # The key "own" has the addresses with global scope that `ip address` lists.
        addresses=frozenset((*lines["own"], *lines["address"])),
        # The first line of /proc/net/route is a heading.
        networks=tuple(_networks(lines["route"][1:])),
        router_mac="".join(lines["router_mac"][:1]),
        ssh_client=joined("ssh").partition(" ")[0],
        ports=_ports(lines["port"], lines["socket"]),
        firewalls=find_dropping_chains(lines["nft"], lines["iptables"]),
        programs=frozenset(lines["program"]),
        controllers=frozenset(joined("controllers").replace(",", " ").split()),
        missing_modules=tuple(lines["no_module"]),
        kernel=joined("kernel"),
        kernel_modules={name: frozenset(rest) for name, *rest in map(str.split, lines["kernel_modules"])},
        kernel_packages=dict(line.partition(" ")[::2] for line in lines["kernel_package"]),
        starts_services=bool(lines["starts_services"]),
        selinux_booleans=frozenset(lines["selinux"]),
        has_kernel_wireguard="kernel" in lines["wireguard"],
        has_tun="tun" in lines["wireguard"],
        is_in_mesh=bool(lines["mesh"]),
        has_mirrored_volumes=bool(lines["mirror_copy"]),
        missing_for_mirrors=frozenset(lines["mirror_lacks"]),
        drbd_conflicts=frozenset(lines["mirror_conflict"]),
        distributions=frozenset(joined("distribution").split()),
        kernel_cmdline=joined("cmdline"),
        boot_file=joined("boot_file"),
        # The firmware reads only the first line.
        boot_cmdline="".join(lines["boot_line"][:1]),
        disks=dict(_disks(lines["disk"])),
        zfs_version=_version(joined("zfs")),
        nft_version=_version(joined("nft")),
        # `date` rounds down to a whole second, so the true time may be up to one second later.
        clock=ClockOffset(clock - finished_at, clock + 1 - started_at),
        system_age_seconds=clock - int(passwd_written_at or clock),
        time_settings=frozenset(lines["time"]),
    )


def _libc_name(description: str) -> str:
    if "musl" in description:
        return "musl"
    return "glibc" if "libc" in description else ""


def _version(text: str) -> tuple[int, ...]:
    match = re.search(r"\d+(\.\d+)+", text)
    return tuple(map(int, match[0].split("."))) if match else ()


def _user_arch(header: str, kernel_arch: str) -> str:
    """Returns the architecture of the machine's user space, given the ELF header of /bin/sh as hex bytes.

    `uname` does not report it, because the 32-bit Raspberry Pi OS boots a 64-bit kernel.
    """
    # e_machine is the same for all 32-bit Arm versions, and would make ARMv5 and ARMv6 look like armv7l.
    if kernel_arch.startswith(("armv5", "armv6")):
        return kernel_arch
    return _ARCHITECTURES.get("".join(header.split()[18:20]), kernel_arch)


def _is_reachable(text: str) -> bool:
    """Whether `text` is an address at which other hosts could reach the machine.

    The address at which the SSH connection arrived is not always such an address. It is a loopback address
    if SSH was tunneled, and may be link-local if the host name was resolved by mDNS.
    """
    try:
        address = ip_address(text)
    except ValueError:
        return False
    return not (address.is_loopback or address.is_link_local)


def _networks(routes: Iterable[str]) -> Iterator[IPv4Network]:
    """Yields the destinations without a gateway in lines of /proc/net/route, which has little-endian hex."""
    for _, destination, gateway, _, _, _, _, mask, *_ in map(str.split, routes):
        # A default route over PPP or WireGuard has no gateway either, but is no local network.
        if not int(gateway, 16) and int(mask, 16):
            yield IPv4Network((bytes.fromhex(destination)[::-1], int(mask, 16).bit_count()), strict=False)


def _ports(proc_lines: Iterable[str], ss_lines: Iterable[str]) -> dict[tuple[str, int], str]:
    """Returns the ports in use, with their programs' names where known.

    Each line of `proc_lines` is "tcp" or "udp" and a hex ADDRESS:PORT from /proc/net. `ss_lines` is the
    output of `ss`, if that is installed. It names only the programs that the script's user may inspect.
    """
    ports = {(line[:3], int(line.rpartition(":")[2], 16)): "" for line in proc_lines}
    for line in ss_lines:
        if match := re.match(r'(tcp|udp) .*?:(\d+) .*?\(\("(.+?)",pid=(\d+)', line):
            ports[match[1], int(match[2])] = f"{match[3]} (pid {match[4]})"
    return ports


def _disks(lines: Iterable[str]) -> Iterator[tuple[str, DiskFacts]]:
    """Yields each examined folder with its file system."""
    for line in lines:
        *numbers, options, mount, folder = line.split(" ", 7)
        block_bytes, blocks, free_blocks, inodes, free_inodes = map(int, numbers)
        # A file system without a fixed number of blocks or inodes reports a total of 0.
        if blocks:
            # The script escapes spaces and backslashes in the mount point, as /proc/mounts does.
            mount = mount.replace(r"\040", " ").replace(r"\134", "\\")
            has_inodes = not inodes or free_inodes > 0
            yield (
                folder,
                DiskFacts(mount, block_bytes * free_blocks, has_inodes, frozenset(options.split(","))),
            )
