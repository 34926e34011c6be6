"""Parses the output of `script.SCRIPT` into Facts, the description of a machine that the doctor judges."""

import re
from collections import defaultdict
from collections.abc import Iterable, Iterator, Mapping
from dataclasses import field
from ipaddress import IPv4Network, ip_address
from typing import Final, NamedTuple

from orchestra.base.errors import OrchestraError
from orchestra.base.records import dataclass
from orchestra.hosts.doctor.firewalls import Firewall, firewalls_of

# Architectures by the bytes of the field e_machine in an ELF header.
_ARCHITECTURES: Final = {"0300": "i686", "2800": "armv7l", "3e00": "x86_64", "b700": "aarch64"}


class Disk(NamedTuple):
    """The file system that holds a folder."""

    mount: str
    free_bytes: int
    has_inodes: bool = True
    # The file system's type and its mount options.
    options: frozenset[str] = frozenset()


class Offset(NamedTuple):
    """How many seconds another machine's clock is ahead of this machine's.

    It is a range, so that a slow answer makes it less precise but not wrong.
    """

    least: float = 0.0
    most: float = 0.0


@dataclass(frozen=True)
class Facts:
    """A description of one machine. A fact that could not be read is empty."""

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
    # All addresses of its devices.
    addresses: frozenset[str] = frozenset()
    # The networks that the machine reaches without a router.
    networks: tuple[IPv4Network, ...] = ()
    # The ports in use, by protocol and number, each with the name of its program if that is known.
    ports: Mapping[tuple[str, int], str] = field(default_factory=dict)
    firewalls: tuple[Firewall, ...] = ()
    programs: frozenset[str] = frozenset()
    controllers: frozenset[str] = frozenset()
    missing_modules: tuple[str, ...] = ()
    kernel_line: str = ""
    # The path of a Raspberry Pi's cmdline.txt, and its first line.
    boot_file: str = ""
    boot_line: str = ""
    disks: Mapping[str, Disk] = field(default_factory=dict)
    clock: Offset = field(default_factory=Offset)
    # Seconds since /etc/passwd was written, by the machine's own clock.
    system_age: int = 0
    # The lines of `timedatectl show`.
    time_settings: frozenset[str] = frozenset()

    def lacks(self, address: str) -> bool:
        """Whether an address at which others are to reach the machine is certainly not its own.

        A name is not judged. Nor is a public address of a machine with private ones, as clouds translate it.
        """
        try:
            wanted, own = ip_address(address), [ip_address(each) for each in self.addresses]
        except ValueError:
            return False
        if not own or wanted in own or wanted.is_loopback:
            return False
        return not wanted.is_global or any(each.is_global and each.version == wanted.version for each in own)


def parse_facts(output: str, asked: float, answered: float) -> Facts:
    """Parses the script's output into Facts.

    `asked` and `answered` are this machine's Unix time before and after the script ran.

    Raises: OrchestraError.
    """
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
    clock = int(one("clock"))
    libc = one("libc").lower()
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
        addresses=frozenset((*lines["own"], *lines["address"])),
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
    """Returns the architecture of the machine's programs, from the ELF header of /bin/sh.

    `uname` cannot tell it, because the 32-bit Raspberry Pi OS boots a 64-bit kernel.
    """
    if kernel_arch.startswith(("armv5", "armv6")):
        return kernel_arch
    return _ARCHITECTURES.get("".join(header.split()[18:20]), kernel_arch)


def _is_reachable(text: str) -> bool:
    """Whether `text` is an address at which other hosts could reach the machine.

    The address of the SSH connection may not be: it is loopback through a tunnel, and link-local through
    mDNS.
    """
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
            mount = mount.replace(r"\040", " ").replace(r"\134", "\\")
            has_inodes = not inodes or free_inodes > 0
            yield folder, Disk(mount, size * free, has_inodes, frozenset(options.split(",")))
