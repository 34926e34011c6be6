"""Lets pods' packets through iptables where it drops by default, as kube-proxy and flannel do.

No rule in the node's own table can accept what another table drops. So each such chain of iptables gets a
jump to a chain of ours, just before its default: what its owner drops on purpose stays dropped.

The functions that are not marked as pure block, and raise OSError.
"""

import ctypes
import os
import re
import socket
import struct
import subprocess
from collections.abc import Callable, Collection, Sequence
from functools import partial
from itertools import takewhile
from pathlib import Path
from typing import Final

from orchestra_agent.network.addressing.layout import (
    IPTABLES_CHAIN_PREFIX,
    FamilyRanges,
    KernelNames,
    NetworkLayout,
)
from orchestra_agent.network.netfilter import nftables

_HOOKS: Final = ("INPUT", "FORWARD", "OUTPUT")
_COMMAND_S: Final = 30.0
_LIBC: Final = ctypes.CDLL(None, use_errno=True)
_GET_INFO = 64
_GET_ENTRIES = 65
# Of struct ipt_getinfo: the offsets of the three chains' last rules, and the size of the table.
_INFO: Final = struct.Struct("60x3I8xI")
_ENTRIES: Final = struct.Struct("32sI0Q")
# Where such a last rule has the chain's policy, by IP version.
_VERDICT_AT: Final = {4: 144, 6: 200}


def accept_pod_traffic(layout: NetworkLayout, ports: Collection[int] | None = None) -> list[str]:
    """Adds the rules that are missing, and returns the programs whose rules it has changed."""
    return [
        program
        for family in layout.families
        for program in _programs(family.version)
        if _change(program, partial(accept_commands, layout.names, family, ports=ports))
    ]


def remove_rules(names: KernelNames) -> None:
    """Removes a node's rules."""
    for version in (4, 6):
        for program in _programs(version):
            _change(program, partial(removal_commands, names))


def accept_commands(
    names: KernelNames, family: FamilyRanges, listed: Sequence[str], ports: Collection[int] | None = None
) -> list[str]:
    """Returns the commands that let pods through the table that `iptables -S` has listed. Pure.

    `ports` are the TCP ports of the node's proxy, which are open to all. None keeps the ones that are listed.
    """
    commands = []
    for hook in _HOOKS:
        own = names.iptables_chain(hook)
        rules = _rules_of(hook, listed)
        others = [rule for rule in rules if rule != f"-j {own}"]
        default = next((at for at, rule in enumerate(others) if _is_default(rule, listed)), len(others))
        if default == len(others) and f"-P {hook} DROP" not in listed:
            commands += removal_commands(names, listed, (hook,))
            continue
        wanted = _accepts(hook, family)
        found = _rules_of(own, listed)
        is_open = [int(port) for rule in found for port in re.findall(r"--dport (\d+)", rule)]
        to_open = is_open if ports is None or hook != "INPUT" else sorted(ports)
        wanted += [f"-p tcp -m tcp --dport {port}" for port in to_open]
        # The texts are not compared as a whole, because versions of iptables print them differently.
        if len(found) != len(wanted) or str(family.cluster_cidr) not in found[0] or is_open != to_open:
            commands += [f":{own} - [0:0]", *(f"-A {own} {rule} -j ACCEPT" for rule in wanted)]
        # The nodes of one machine share the last place.
        last = takewhile(
            lambda rule: rule.startswith(f"-j {IPTABLES_CHAIN_PREFIX}"), reversed(rules[: default + 1])
        )
        if f"-j {own}" not in last:
            commands += [f"-D {hook} -j {own}"] * (len(rules) - len(others))
            commands.append(f"-I {hook} {default + 1} -j {own}")
    return commands


def removal_commands(names: KernelNames, listed: Sequence[str], hooks: Sequence[str] = _HOOKS) -> list[str]:
    """Returns the commands that undo `accept_commands`. Pure."""
    commands = []
    for hook in hooks:
        if f"-N {(own := names.iptables_chain(hook))}" in listed:
            commands += [f"-D {hook} -j {own}"] * listed.count(f"-A {hook} -j {own}")
            commands += [f"-F {own}", f"-X {own}"]
    return commands


def _accepts(hook: str, family: FamilyRanges) -> list[str]:
    pods = family.cluster_cidr
    if hook == "FORWARD":
        # A Service may lead from outside to an endpoint that is no pod.
        return [f"-s {pods}", f"-d {pods}", "-m conntrack --ctstate DNAT"]
    if hook == "OUTPUT":
        return [f"-d {pods}"]
    # Pods get at DNS and at Services. The machine's other ports stay as closed as its owner has made them.
    icmp = "icmp" if family.version == 4 else "ipv6-icmp"
    return [f"-s {pods} -m conntrack --ctstate RELATED,ESTABLISHED,DNAT", f"-s {pods} -p {icmp}"]


def _rules_of(chain: str, listed: Sequence[str]) -> list[str]:
    return [
        line.removeprefix(start) for start in [f"-A {chain} "] for line in listed if line.startswith(start)
    ]


def _is_default(rule: str, listed: Sequence[str]) -> bool:
    """Whether a rule drops every packet that gets to it, by itself or in the chain that it jumps to."""
    target = _unconditional(rule)
    # ufw logs a packet as blocked before its default drops it.
    if target in ("DROP", "REJECT") or re.match(r"ufw6?-after-logging-", target):
        return True
    for inner in _rules_of(target, listed) if target else ():
        if _unconditional(inner) in ("RETURN", "ACCEPT"):
            return False
        # The kernel allows no loop of chains.
        if _is_default(inner, listed):
            return True
    return False


def _unconditional(rule: str) -> str:
    """Returns the target of a rule that matches every packet, or ""."""
    found = re.match(r'(?:-m comment --comment (?:"(?:[^"\\]|\\.)*"|\S+) )?-[jg] (\S+)', rule)
    return found[1] if found else ""


def _programs(version: int) -> list[str]:
    """Returns the variants of iptables that have a filter table in the kernel."""
    name = "iptables" if version == 4 else "ip6tables"
    used = (("nft", nftables.has_table(version, "filter")), ("legacy", has_legacy_table(version)))
    found = (
        nftables.find_program(f"{name}-{kind}") or nftables.find_program(name) for kind, has in used if has
    )
    return list(dict.fromkeys(filter(None, found)))


def _change(program: str, plan: Callable[[Sequence[str]], list[str]]) -> bool:
    if commands := plan(_run([program, "-w", "-S"]).splitlines()):
        _run([f"{program}-restore", "-w", "--noflush"], "\n".join(["*filter", *commands, "COMMIT", ""]))
    return bool(commands)


def _run(words: list[str], given: str = "") -> str:
    try:
        done = subprocess.run(
            words, input=given, capture_output=True, text=True, errors="replace", timeout=_COMMAND_S,
            check=False, start_new_session=True,
        )  # fmt: skip
    except subprocess.TimeoutExpired:
        raise TimeoutError(f"{words[0]} has not ended after {_COMMAND_S:g} s") from None
    if done.returncode:
        raise OSError(f"{words[0]}: {' '.join(done.stderr.split())[:200]}")
    return done.stdout


def has_legacy_table(version: int) -> bool:
    try:
        return (
            "filter"
            in Path(f"/proc/thread-self/net/{'ip' if version == 4 else 'ip6'}_tables_names")
            .read_text()
            .split()
        )
    except FileNotFoundError:
        return False


def legacy_fingerprint(version: int) -> bytes:
    """Returns the sizes and policies of the chains of iptables-legacy, whose changes cause no notification.

    It takes microseconds, where running the program takes milliseconds. Source: linux/netfilter/x_tables.h.
    """
    if not has_legacy_table(version):
        return b""
    family, level = (
        (socket.AF_INET, socket.IPPROTO_IP) if version == 4 else (socket.AF_INET6, socket.IPPROTO_IPV6)
    )
    with socket.socket(family, socket.SOCK_RAW, socket.IPPROTO_RAW) as control:
        info = _get_option(control, level, _GET_INFO, b"filter".ljust(_INFO.size, b"\0"))
        *defaults, size = _INFO.unpack(info)
        request = _ENTRIES.pack(b"filter", size) + bytes(size)
        entries = _get_option(control, level, _GET_ENTRIES, request)[_ENTRIES.size + _VERDICT_AT[version] :]
    return info + b"".join(entries[at : at + 4] for at in defaults)


def _get_option(control: socket.socket, level: int, option: int, request: bytes) -> bytes:
    """Calls getsockopt with a buffer that has content, which Python's own method cannot."""
    buffer = ctypes.create_string_buffer(request, len(request))
    size = ctypes.c_uint(len(request))
    if _LIBC.getsockopt(control.fileno(), level, option, buffer, ctypes.byref(size)):
        raise OSError(number := ctypes.get_errno(), os.strerror(number))
    return buffer.raw
