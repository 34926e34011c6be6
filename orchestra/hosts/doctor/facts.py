"""Facts: what a machine is and has, read from the output of `script.SCRIPT`."""

import re
from collections import defaultdict
from collections.abc import Iterable, Iterator, Mapping
from dataclasses import dataclass, field
from ipaddress import IPv4Network, ip_address
from typing import Final, NamedTuple

from orchestra.base.errors import OrchestraError
from orchestra.hosts.doctor.firewalls import Firewall, firewalls_of

# By e_machine of the ELF header.
_ARCHITECTURES: Final = {"0300": "i686", "2800": "armv7l", "3e00": "x86_64", "b700": "aarch64"}


class Disk(NamedTuple):
    """The file system that holds a folder. options: its type, and how it is mounted."""

    mount: str
    free_bytes: int
    has_inodes: bool = True
    options: frozenset[str] = frozenset()


class Offset(NamedTuple):
    """A clock is ahead of ours by some seconds between these two: a slow answer only widens the range."""

    least: float = 0.0
    most: float = 0.0


@dataclass(frozen=True)
class Facts:
    """What could not be read is empty."""

    hostname: str = ""
    machine_id: str = ""
    boot_id: str = ""
    system: str = "Linux"
    kernel_arch: str = ""
    user_arch: str = ""
    libc: str = ""
    libc_version: tuple[int, ...] = ()
    python: str = ""
    python_version: tuple[int, ...] = ()
    address: str = ""
    # Those that it reaches without a router.
    networks: tuple[IPv4Network, ...] = ()
    # The name of the program, if known, by protocol and number.
    ports: Mapping[tuple[str, int], str] = field(default_factory=dict)
    firewalls: tuple[Firewall, ...] = ()
    programs: frozenset[str] = frozenset()
    controllers: frozenset[str] = frozenset()
    missing_modules: tuple[str, ...] = ()
    kernel_line: str = ""
    # A Raspberry Pi's cmdline.txt, and what it holds.
    boot_file: str = ""
    boot_line: str = ""
    disks: Mapping[str, Disk] = field(default_factory=dict)
    clock: Offset = field(default_factory=Offset)
    # Seconds since /etc/passwd was written, by the machine's own clock.
    system_age: int = 0
    # The lines of `timedatectl show`.
    time_settings: frozenset[str] = frozenset()


def parse_facts(output: str, asked: float, answered: float) -> Facts:
    """asked, answered: our own Unix time before and after the script ran. Raises: OrchestraError."""
    lines: defaultdict[str, list[str]] = defaultdict(list)
    for line in output.splitlines():
        key, _, value = line.partition(" ")
        lines[key].append(value.strip())
    if not lines["end"]:
        raise OrchestraError(f"the machine's shell did not finish the checks: it said {output[-200:]!r}")
    try:
        return _facts(lines, asked, answered)
    except ValueError as error:
        raise OrchestraError(f"cannot understand what the machine says about itself: {error}") from None


def _facts(lines: Mapping[str, list[str]], asked: float, answered: float) -> Facts:
    def one(key: str) -> str:
        return " ".join(lines[key])

    system, *hostname, kernel_arch = one("uname").split()
    version, python = max(
        ((_version(line), line.partition(" ")[2]) for line in lines["python"]), default=((), "")
    )
    clock, libc = int(one("clock")), one("libc").lower()
    return Facts(
        hostname=" ".join(hostname),
        machine_id=one("machine_id"),
        boot_id=one("boot_id"),
        system=system,
        kernel_arch=kernel_arch,
        user_arch=_user_arch(one("elf"), kernel_arch),
        libc="musl" if "musl" in libc else "glibc" if "libc" in libc else "",
        libc_version=_version(libc),
        python=python,
        python_version=version,
        address=next(filter(_is_reachable, [*one("ssh").split()[2:3], *lines["address"]]), ""),
        networks=tuple(_networks(lines["route"][1:])),
        ports=_ports(lines["port"], lines["socket"]),
        firewalls=firewalls_of(lines["nft"], lines["iptables"]),
        programs=frozenset(lines["program"]),
        controllers=frozenset(one("controllers").replace(",", " ").split()),
        missing_modules=tuple(lines["no_module"]),
        kernel_line=one("cmdline"),
        boot_file=one("boot_file"),
        # The firmware reads only the first line.
        boot_line="".join(lines["boot_line"][:1]),
        disks=dict(_disks(lines["disk"])),
        # `date` drops the fraction of its second.
        clock=Offset(clock - answered, clock + 1 - asked),
        system_age=clock - int(one("written") or clock),
        time_settings=frozenset(lines["time"]),
    )


def _version(text: str) -> tuple[int, ...]:
    found = re.search(r"\d+(\.\d+)+", text)
    return tuple(map(int, found[0].split("."))) if found else ()


def _user_arch(header: str, kernel_arch: str) -> str:
    """Raspberry Pi OS with 32 bits boots a kernel with 64, so that `uname` does not tell."""
    if kernel_arch.startswith(("armv5", "armv6")):
        return kernel_arch
    return _ARCHITECTURES.get("".join(header.split()[18:20]), kernel_arch)


def _is_reachable(text: str) -> bool:
    """SSH arrives at loopback through a tunnel, and at a link-local address through mDNS."""
    try:
        address = ip_address(text)
    except ValueError:
        return False
    return not (address.is_loopback or address.is_link_local)


def _networks(routes: Iterable[str]) -> Iterator[IPv4Network]:
    for _, to, router, _, _, _, _, mask, *_ in map(str.split, routes):
        if not int(router, 16):
            yield IPv4Network((bytes.fromhex(to)[::-1], int(mask, 16).bit_count()), strict=False)


def _ports(taken: Iterable[str], sockets: Iterable[str]) -> dict[tuple[str, int], str]:
    ports = {(line[:3], int(line.rpartition(":")[2], 16)): "" for line in taken}
    for line in sockets:
        if found := re.match(r'(tcp|udp) .*?:(\d+) .*?\(\("(.+?)",pid=(\d+)', line):
            ports[found[1], int(found[2])] = f"{found[3]} (pid {found[4]})"
    return ports


def _disks(lines: Iterable[str]) -> Iterator[tuple[str, Disk]]:
    for line in lines:
        *numbers, options, mount, folder = line.split(" ", 7)
        size, blocks, free, inodes, free_inodes = map(int, numbers)
        # A file system without a fixed number of blocks or inodes reports none.
        if blocks:
            mount = mount.replace(r"\040", " ")
            has_inodes = not inodes or free_inodes > 0
            yield folder, Disk(mount, size * free, has_inodes, frozenset(options.split(",")))
