"""Reads and changes the rules of policy routing, as `ip rule` does. All functions raise OSError.

Only rules with the protocol number ORCHESTRA_PROTOCOL are deleted.

Source: ip-rule(8), linux/fib_rules.h. The constants have the kernel's names without their prefix.
"""

import contextlib
import os
import socket
import struct
import sys
from collections.abc import Collection, Container
from ipaddress import ip_network
from typing import Final, NamedTuple

from orchestra.linux.ip import IpNetwork
from orchestra.linux.netlink import CREATE, DUMP, Netlink, decode_attributes, encode_attribute
from orchestra.linux.rtnetlink import ORCHESTRA_PROTOCOL

# The bit mask of the multicast groups RTNLGRP_IPV4_RULE and RTNLGRP_IPV6_RULE.
RULE_CHANGES: Final = 1 << 7 | 1 << 18

_NEWRULE = 32
_DELRULE = 33
_GETRULE = 34
# Attributes.
_DST = 1
_SRC = 2
_IIFNAME = 3
_GOTO = 4
_PRIORITY = 6
_FWMARK = 10
_FWMASK = 16
_OIFNAME = 17
_L3MDEV = 19
_PROTOCOL = 21
_IP_PROTO = 22
_SPORT_RANGE = 23
_DPORT_RANGE = 24
# Actions.
_ACT_TO_TBL = 1
_ACT_GOTO = 2
_ACT_NOP = 3
_ACT_BLACKHOLE = 6
# The flag of a rule that applies to the packets which its selectors do not match.
_INVERT = 2
# struct fib_rule_hdr: family, the destination's prefix length, table, action and flags.
_HEADER: Final = struct.Struct("=BBxxBxxBI")
_PORT_RANGE: Final = struct.Struct("=HH")


class Mark(NamedTuple):
    """Selects the packets whose mark has `value` in the bits of `mask`."""

    # Never 0.
    value: int
    mask: int = 0xFFFFFFFF


class Rule(NamedTuple):
    """A routing rule. Without `table`, `goto` or `drops`, it is only the target of a `goto`."""

    # AF_INET or AF_INET6.
    family: int
    # Rules are evaluated in the order of this number.
    priority: int
    # The routing table in which matching packets are looked up.
    table: int = 0
    # The priority of the rule at which the evaluation continues for matching packets.
    goto: int = 0
    # Whether matching packets are dropped.
    drops: bool = False
    # The remaining fields select packets. Their defaults match all.
    to: IpNetwork | None = None
    ip_protocol: int = 0
    source_port: int = 0
    destination_port: int = 0
    # The name of the device on which the packet has arrived. "lo" selects the machine's own packets.
    input_device: str = ""
    # A bit mask. Only packets whose mark has none of these bits match.
    without_mark: int = 0
    # It cannot be combined with `without_mark`.
    mark: Mark | None = None


def set_rules(kernel: Netlink, priorities: Container[int], wanted: Collection[Rule]) -> None:
    """Adds the missing `wanted` rules in their order, and deletes Orchestra's others within `priorities`."""
    present = {rule for rule in read_rules(kernel) if rule.priority in priorities}
    for rule in wanted:
        if rule not in present:
            kernel.request(_NEWRULE, _encode(rule), CREATE)
    # The kernel deletes the first rule that has the given selectors, even if that has further ones. It also
    # skips a `goto` whose target is gone. So the most specific rules go first, and the targets last.
    for rule in sorted(present.difference(wanted), key=lambda each: -sum(map(bool, each))):
        # All agents of a machine share the rules, and another may have been quicker.
        with contextlib.suppress(FileNotFoundError):
            kernel.request(_DELRULE, _encode(rule))


def read_rules(kernel: Netlink) -> set[Rule]:
    """Returns Orchestra's rules."""
    rules = set()
    for body in kernel.request(_GETRULE, bytes(_HEADER.size), DUMP):
        family, prefix, table, action, _ = _HEADER.unpack_from(body)
        values = decode_attributes(body, _HEADER.size)
        if family in (socket.AF_INET, socket.AF_INET6) and _number(values, _PROTOCOL) == ORCHESTRA_PROTOCOL:
            mark = Mark(_number(values, _FWMARK), _number(values, _FWMASK))
            rule = Rule(
                family,
                _number(values, _PRIORITY),
                table,
                _number(values, _GOTO),
                drops=action == _ACT_BLACKHOLE,
                to=ip_network((values[_DST], prefix), strict=False) if _DST in values else None,
                ip_protocol=_number(values, _IP_PROTO),
                source_port=_number(values, _SPORT_RANGE, size=2),
                destination_port=_number(values, _DPORT_RANGE, size=2),
                input_device=os.fsdecode(values.get(_IIFNAME, b"").rstrip(b"\0")),
                without_mark=0 if mark.value else mark.mask,
                mark=mark if mark.value else None,
            )
            rules.add(rule)
    return rules


def general_priorities(kernel: Netlink) -> set[int]:
    """Returns the priorities of other programs' rules that look up ordinary packets, whatever their origin.

    VPNs add such rules, and the kernel's own three are among them.
    """
    priorities = set()
    for body in kernel.request(_GETRULE, bytes(_HEADER.size), DUMP):
        family, _, _, action, flags = _HEADER.unpack_from(body)
        values = decode_attributes(body, _HEADER.size)
        if (
            family not in (socket.AF_INET, socket.AF_INET6)
            or _number(values, _PROTOCOL) == ORCHESTRA_PROTOCOL
        ):
            continue
        selects_origin = not values.keys().isdisjoint((_SRC, _IIFNAME, _OIFNAME, _FWMARK, _L3MDEV))
        if action == _ACT_TO_TBL and (flags & _INVERT or not selects_origin):
            priorities.add(_number(values, _PRIORITY))
    return priorities


def _number(values: dict[int, bytes], attribute: int, size: int = 4) -> int:
    return int.from_bytes(values.get(attribute, b"")[:size], sys.byteorder)


def _action(rule: Rule) -> int:
    if rule.table:
        return _ACT_TO_TBL
    if rule.goto:
        return _ACT_GOTO
    return _ACT_BLACKHOLE if rule.drops else _ACT_NOP


def _encode(rule: Rule) -> bytes:
    prefix = rule.to.prefixlen if rule.to is not None else 0
    body = _HEADER.pack(rule.family, prefix, rule.table, _action(rule), 0)
    body += encode_attribute(_PRIORITY, rule.priority)
    body += encode_attribute(_PROTOCOL, bytes((ORCHESTRA_PROTOCOL,)))
    if rule.goto:
        body += encode_attribute(_GOTO, rule.goto)
    if rule.to is not None:
        body += encode_attribute(_DST, rule.to.network_address.packed)
    if rule.ip_protocol:
        body += encode_attribute(_IP_PROTO, bytes((rule.ip_protocol,)))
    for attribute, port in ((_SPORT_RANGE, rule.source_port), (_DPORT_RANGE, rule.destination_port)):
        if port:
            body += encode_attribute(attribute, _PORT_RANGE.pack(port, port))
    if rule.input_device:
        body += encode_attribute(_IIFNAME, rule.input_device)
    if rule.without_mark:
        # The value with which the masked mark is compared defaults to 0.
        body += encode_attribute(_FWMASK, rule.without_mark)
    if rule.mark is not None:
        body += encode_attribute(_FWMARK, rule.mark.value) + encode_attribute(_FWMASK, rule.mark.mask)
    return body
