"""Lets pods' packets through an iptables firewall that drops by default, as kube-proxy and flannel do.

Docker and ufw set up such firewalls. No rule in the agent's own nftables table can accept a packet that
another table drops. So each built-in iptables chain that drops by default gets a jump to a chain of the
agent. The jump is placed just before the default drop, which is the chain's policy or a rule that drops
everything. If that rule is in another chain, the jump comes before that whole chain. In ufw's INPUT it thus
comes before the administrator's rules, so that a rule such as `ufw deny 7070` does not cut pods off from a
Service. `incoming_table.py` applies those rules to the ports that the agent opens, and to DNATed ones.

Several nodes may run on one machine, as in a local test cluster, so each has its own chains.

`accept_commands` and `removal_commands` only compute commands. The other public functions block, and raise
OSError.
"""

import ctypes
import hashlib
import os
import re
import socket
import struct
import subprocess
from collections.abc import Callable, Collection, Mapping, Sequence
from functools import partial
from ipaddress import IPv4Address
from itertools import takewhile
from pathlib import Path
from typing import Final

from orchestra.linux.ip import IpNetwork
from orchestra_agent.network.addressing.layout import (
    IPTABLES_BACKENDS,
    IPTABLES_CHAIN_PREFIX,
    FamilyRanges,
    KernelNames,
    NetworkLayout,
)
from orchestra_agent.network.netfilter import nftables

# The built-in chains of the filter table. Each is named after the netfilter hook at which it runs.
_HOOKS: Final = ("INPUT", "FORWARD", "OUTPUT")
_COMMAND_TIMEOUT_SECONDS: Final = 30.0
_LIBC: Final = ctypes.CDLL(None, use_errno=True)
# The socket options that read a table of iptables-legacy.
_IPT_SO_GET_INFO = 64
_IPT_SO_GET_ENTRIES = 65
# struct ipt_getinfo, which ends with the size of all entries.
_IPT_GETINFO: Final = struct.Struct("80xI")
# The header of struct ipt_get_entries: the table's name and the size of the entries, which follow it.
_IPT_GET_ENTRIES: Final = struct.Struct("32sI0Q")
# struct ipt_entry and ip6t_entry, of which only the entry's size is read. Both end with the counters.
_IPT_ENTRY: Final = {4: struct.Struct("90xH20x"), 6: struct.Struct("142xH24x")}
_COUNTERS_BYTES: Final = 16


def accept_pod_traffic(
    layout: NetworkLayout,
    ports: Collection[int] | None = None,
    further_matches: Mapping[str, Sequence[str]] | None = None,
) -> list[str]:
    """Adds the rules that are missing. Returns the paths of the iptables programs that had to make a change.

    `ports` and `further_matches` have the same meaning as for `accept_commands`.
    """
    changed = []
    for family in layout.families:
        for program in programs(family.version).values():
            commands = partial(
                accept_commands,
                layout.names,
                family,
                ports=ports,
                loopback_nodes=layout.loopback_nodes,
                further_matches=further_matches,
            )
            if _apply(program, commands):
                changed.append(program)
    return changed


def remove_rules(names: KernelNames) -> None:
    """Removes a node's chains from iptables, the jumps to them, and its copies of the chain INPUT."""
    for version in (4, 6):
        nftables.delete_tables(version, *map(names.incoming_table, IPTABLES_BACKENDS))
    for version in (4, 6):
        for program in programs(version).values():
            _apply(program, partial(removal_commands, names))


def accept_commands(
    names: KernelNames,
    family: FamilyRanges,
    listing: Sequence[str],
    ports: Collection[int] | None = None,
    loopback_nodes: IpNetwork | None = None,
    further_matches: Mapping[str, Sequence[str]] | None = None,
) -> list[str]:
    """Returns the iptables-restore commands that let pods' packets through the filter table.

    `listing` is the lines of `iptables -S`. `ports` are the TCP ports on which the node serves Ingresses and
    Gateways. They are opened to all clients. With None, the ports that are open now stay open.
    `loopback_nodes` has the nodes' addresses if they share this machine, as with `orchestra up`.
    `further_matches` describes other packets to accept, such as WireGuard's, by built-in chain.
    """
    commands = []
    for hook in _HOOKS:
        own_chain = names.iptables_chain(hook)
        jump = f"-j {own_chain}"
        rules = _rules_of(hook, listing)
        other_rules = [rule for rule in rules if rule != jump]
        # The index of the first rule that drops everything, or else the end of the chain.
        drop_index = next(
            (index for index, rule in enumerate(other_rules) if _drops_everything(rule, listing)),
            len(other_rules),
        )
        if drop_index == len(other_rules) and f"-P {hook} DROP" not in listing:
            commands += removal_commands(names, listing, (hook,))
            continue
        wanted = _matches_to_accept(hook, family)
        if hook == "INPUT" and loopback_nodes is not None and family.version == 4:
            wanted.append(f"-s {_host_namespaces(family)} -d {loopback_nodes}")
        wanted += (further_matches or {}).get(hook, ())
        existing = _rules_of(own_chain, listing)
        open_ports = [int(port) for rule in existing for port in re.findall(r"tcp --dport (\d+)", rule)]
        wanted_ports = open_ports if ports is None or hook != "INPUT" else sorted(ports)
        wanted += [f"-p tcp -m tcp --dport {port}" for port in wanted_ports]
        # Versions of iptables print the same rule differently. So only the number of rules, the pods' address
        # range and the ports are compared.
        if (
            len(existing) != len(wanted)
            or str(family.cluster_cidr) not in existing[0]
            or open_ports != wanted_ports
            or _listed_ports(existing) != _listed_ports(wanted)
        ):
            # The first command creates the chain, or flushes it.
            commands += [f":{own_chain} - [0:0]", *(f"-A {own_chain} {rule} -j ACCEPT" for rule in wanted)]
        # Move the jump to just before the default drop, unless only other nodes' jumps separate it from that.
        last_jumps = takewhile(
            lambda rule: rule.startswith(f"-j {IPTABLES_CHAIN_PREFIX}"), reversed(rules[: drop_index + 1])
        )
        if jump not in last_jumps:
            commands += [f"-D {hook} {jump}"] * (len(rules) - len(other_rules))
            commands.append(f"-I {hook} {drop_index + 1} {jump}")
    return commands


def _listed_ports(rules: Sequence[str]) -> list[str]:
    return re.findall(r"multiport --dports (\S+)", " ".join(rules))


def removal_commands(names: KernelNames, listing: Sequence[str], hooks: Sequence[str] = _HOOKS) -> list[str]:
    """Returns the commands that undo `accept_commands`."""
    commands = []
    for hook in hooks:
        own_chain = names.iptables_chain(hook)
        if f"-N {own_chain}" in listing:
            commands += [f"-D {hook} -j {own_chain}"] * listing.count(f"-A {hook} -j {own_chain}")
            commands += [f"-F {own_chain}", f"-X {own_chain}"]
    return commands


def _matches_to_accept(hook: str, family: FamilyRanges) -> list[str]:
    pods = family.cluster_cidr
    if hook == "FORWARD":
        # The last match is for a Service that forwards an outside client to an endpoint that is not a pod.
        return [f"-s {pods}", f"-d {pods}", "-m conntrack --ctstate DNAT"]
    if hook == "OUTPUT":
        return [f"-d {pods}"]
    # INPUT: accept replies, ICMP, and the connections that the agent's nftables rules have DNATed: those to
    # Services and to the node's DNS server. These rules do not let pods connect to the machine's other ports.
    icmp = "icmp" if family.version == 4 else "ipv6-icmp"
    return [f"-s {pods} -m conntrack --ctstate RELATED,ESTABLISHED,DNAT", f"-s {pods} -p {icmp}"]


def _host_namespaces(family: FamilyRanges) -> str:
    """Returns the address and mask that match the first address of every node's pod CIDR.

    That is the source of the hostNetwork pods that a node of a local cluster runs in a network namespace.
    They count as programs of the machine, whose connections to loopback addresses firewalls accept.
    """
    mask = IPv4Address(int(family.cluster_cidr.netmask) | int(family.node_cidr.hostmask))
    return f"{family.cluster_cidr.network_address}/{mask}"


def _rules_of(chain: str, listing: Sequence[str]) -> list[str]:
    prefix = f"-A {chain} "
    return [line.removeprefix(prefix) for line in listing if line.startswith(prefix)]


def _drops_everything(rule: str, listing: Sequence[str]) -> bool:
    """Whether a rule drops every packet that reaches it, by itself or in the chain that it jumps to."""
    target = _unconditional_target(rule)
    if not target:
        return False
    # ufw's after-logging chains log every packet as blocked, just before the policy drops it. They count as
    # the drop, so that the agent's jump comes before them, and pods' packets are not logged as blocked.
    if target in ("DROP", "REJECT") or re.match(r"ufw6?-after-logging-", target):
        return True
    for inner in _rules_of(target, listing):
        if _unconditional_target(inner) in ("RETURN", "ACCEPT"):
            return False
        # The recursion ends, because the kernel allows no loop of chains.
        if _drops_everything(inner, listing):
            return True
    return False


def _unconditional_target(rule: str) -> str:
    """Returns the target of a rule that has no match other than a comment, or "" for any other rule."""
    match = re.match(r'(?:-m comment --comment (?:"(?:[^"\\]|\\.)*"|\S+) )?-[jg] (\S+)', rule)
    return match[1] if match else ""


def programs(version: int) -> dict[str, str]:
    """Returns the path of the iptables program of each backend that has a filter table."""
    name = "iptables" if version == 4 else "ip6tables"
    has_table = {"nft": nftables.has_table(version, "filter"), "legacy": has_legacy_table(version)}
    paths: dict[str, str] = {}
    for backend, is_used in has_table.items():
        if is_used:
            path = nftables.find_program(f"{name}-{backend}") or nftables.find_program(name)
            if path and path not in paths.values():
                paths[backend] = path
    return paths


def is_in_use(names: KernelNames) -> bool:
    """Whether iptables has a filter table, or the node still has a copy of such a table's chain INPUT."""
    tables = ("filter", *map(names.incoming_table, IPTABLES_BACKENDS))
    return any(
        has_legacy_table(version) or any(nftables.has_table(version, table) for table in tables)
        for version in (4, 6)
    )


def list_rules(program: str) -> list[str]:
    """Returns the lines of `iptables -S`."""
    return _run([program, "-w", "-S"]).splitlines()


def _apply(program: str, compute_commands: Callable[[Sequence[str]], list[str]]) -> bool:
    """Lists the rules, and runs the commands computed from them. Returns whether there were any commands."""
    if commands := compute_commands(list_rules(program)):
        _run([f"{program}-restore", "-w", "--noflush"], "\n".join(["*filter", *commands, "COMMIT", ""]))
    return bool(commands)


def _run(argv: list[str], stdin: str = "") -> str:
    try:
        result = subprocess.run(
            argv, input=stdin, capture_output=True, text=True, errors="replace",
            timeout=_COMMAND_TIMEOUT_SECONDS, check=False, start_new_session=True,
        )  # fmt: skip
    except subprocess.TimeoutExpired:
        raise TimeoutError(f"{argv[0]} has not ended after {_COMMAND_TIMEOUT_SECONDS:g} s") from None
    if result.returncode:
        raise OSError(f"{argv[0]}: {' '.join(result.stderr.split())[:200]}")
    return result.stdout


def has_legacy_table(version: int) -> bool:
    """Returns whether iptables-legacy has a filter table in this thread's network namespace."""
    name = "ip_tables_names" if version == 4 else "ip6_tables_names"
    try:
        return "filter" in Path("/proc/thread-self/net", name).read_text().split()
    except FileNotFoundError:
        return False


def legacy_fingerprint(version: int) -> bytes:
    """Returns bytes that differ after a rule or a policy of iptables-legacy has changed.

    The kernel sends no notification for such changes, so the caller has to poll. This function is much
    cheaper than running iptables. Source: linux/netfilter/x_tables.h.
    """
    if not has_legacy_table(version):
        return b""
    family = socket.AF_INET if version == 4 else socket.AF_INET6
    level = socket.IPPROTO_IP if version == 4 else socket.IPPROTO_IPV6
    with socket.socket(family, socket.SOCK_RAW, socket.IPPROTO_RAW) as control:
        info = _getsockopt(control, level, _IPT_SO_GET_INFO, b"filter".ljust(_IPT_GETINFO.size, b"\0"))
        (size,) = _IPT_GETINFO.unpack(info)
        request = _IPT_GET_ENTRIES.pack(b"filter", size) + bytes(size)
        reply = _getsockopt(control, level, _IPT_SO_GET_ENTRIES, request)
    entry = _IPT_ENTRY[version]
    digest = hashlib.sha256()
    offset = _IPT_GET_ENTRIES.size
    while offset < len(reply):
        (entry_bytes,) = entry.unpack_from(reply, offset)
        digest.update(reply[offset : offset + entry.size - _COUNTERS_BYTES])
        digest.update(reply[offset + entry.size : offset + entry_bytes])
        offset += max(entry_bytes, entry.size)
    return digest.digest()


def _getsockopt(control: socket.socket, level: int, option: int, request: bytes) -> bytes:
    """Calls getsockopt with a buffer that contains a request, which Python's own method cannot do."""
    buffer = ctypes.create_string_buffer(request, len(request))
    size = ctypes.c_uint(len(request))
    if _LIBC.getsockopt(control.fileno(), level, option, buffer, ctypes.byref(size)):
        error_number = ctypes.get_errno()
        raise OSError(error_number, os.strerror(error_number))
    return buffer.raw
