"""Keeps the tables of `netfilter/incoming_table.py` in step with iptables, and reports what they close."""

import errno
import socket
import struct
from collections.abc import Collection
from dataclasses import dataclass, field
from typing import Final

from orchestra.linux.ip import Ip
from orchestra.linux.netlink import NETFILTER, Netlink, decode_attributes
from orchestra_agent.network.addressing.layout import IPTABLES_BACKENDS, FamilyRanges, NetworkLayout
from orchestra_agent.network.netfilter import iptables, nftables
from orchestra_agent.network.netfilter.base_rules import PROTOCOL_NAMES, family_keyword
from orchestra_agent.network.netfilter.incoming_table import (
    ENTRY_CHAIN,
    Chains,
    Port,
    closing_chains,
    has_unknown_rules,
    incoming_table,
    opened_ports,
    unapplied_rules,
)
from orchestra_agent.network.netfilter.iptables_rules import parse_chains

# Source: linux/netfilter/nf_tables.h.
_NFTA_SET_ELEM_KEY = 1
_NFTA_DATA_VALUE = 1
# The end of the keys of the sets `exposed` and `host_ports`: a protocol and a port, each padded to 4 bytes.
_PORT_KEY: Final = struct.Struct("!B3xH2x")
# How many unknown rules of one table are reported, and how much of each.
_REPORTS_MAX: Final = 5
_RULE_CHARS: Final = 300


@dataclass
class _Table:
    # The nft text that is in the kernel, or None if that is not known.
    text: str | None = None
    # The parsed listing, only if it has unknown rules.
    chains: Chains = field(default_factory=dict)
    # Why the latest update has failed, as a message for users.
    error: str = ""


class IncomingRules:
    """One node's tables, one for each IP version and iptables backend. All methods block."""

    def __init__(self) -> None:
        self._tables = {(version, backend): _Table() for version in (4, 6) for backend in IPTABLES_BACKENDS}

    @property
    def needs_audit(self) -> bool:
        """Whether `is_current` or `warnings` can change although iptables does not."""
        return any(table.text or table.chains or table.error for table in self._tables.values())

    def update(self, layout: NetworkLayout, nodes: Collection[Ip]) -> None:
        """Translates the current rules. Raises: OSError.

        If they cannot be listed, a table stays as it is. Without such a table, or if the rules cannot be
        translated, it denies everything.
        """
        for version in (4, 6):
            family = layout.family(version)
            programs = iptables.programs(version) if family is not None else {}
            for backend in IPTABLES_BACKENDS:
                table = self._tables[version, backend]
                name = layout.names.incoming_table(backend)
                chains: Chains = {}
                try:
                    text = ""
                    table.chains = {}
                    if family is not None and backend in programs:
                        chains = parse_chains(iptables.list_rules(programs[backend]), version)
                        table.chains = chains if has_unknown_rules(chains) else {}
                        text = incoming_table(name, layout.names, family, chains, nodes)
                    _install(version, name, text, table.text)
                    table.text = text
                    table.error = ""
                except (OSError, ValueError) as error:
                    table.error = (
                        f"cannot apply the firewall's current IPv{version} rules to the ports of Services "
                        f"and pods, which may be closed: {error}"
                    )
                    if family is None:
                        continue
                    if backend == "nft" and not nftables.has_rules(version, "filter", "INPUT"):
                        # iptables cannot list a table `filter` that was written for nft, with other chains.
                        text = ""
                    elif chains or not nftables.has_table(version, name):
                        closing = closing_chains(layout.names, chains)
                        text = incoming_table(name, layout.names, family, closing, nodes)
                    else:
                        continue
                    _install(version, name, text, table.text)
                    table.text = text

    def is_current(self, layout: NetworkLayout) -> bool:
        """Whether the latest update has succeeded, and its tables still exist. Raises: OSError."""
        for (version, backend), table in self._tables.items():
            name = layout.names.incoming_table(backend)
            if table.error or (table.text and not nftables.has_rules(version, name, ENTRY_CHAIN)):
                return False
        return True

    def warnings(self, layout: NetworkLayout) -> list[str]:
        """Returns a message for each reason why a port may be closed against the rules. Raises: OSError."""
        messages = [table.error for table in self._tables.values() if table.error]
        for (version, _), table in self._tables.items():
            family = layout.family(version)
            if table.chains and family is not None:
                ports = {*_served_ports(layout, family), *opened_ports(layout.names, table.chains)}
                unapplied = unapplied_rules(table.chains, ports)
                messages += (
                    f"IPv{version} port {port}/{PROTOCOL_NAMES[protocol]} is closed to more clients than the "
                    f"firewall denies, because the agent cannot apply the rule `{rule[:_RULE_CHARS]}` to it"
                    for rule, (protocol, port) in list(unapplied.items())[:_REPORTS_MAX]
                )
        return messages


def _install(version: int, name: str, text: str, installed: str | None) -> None:
    """Replaces a table in one transaction. An empty `text` only removes it."""
    if text:
        is_current = text == installed and nftables.has_rules(version, name, ENTRY_CHAIN)
    else:
        is_current = not nftables.has_table(version, name)
    if not is_current:
        table = f"table {family_keyword(version)} {name}"
        nftables.commit([f"add {table}", f"delete {table}", text])


def _served_ports(layout: NetworkLayout, family: FamilyRanges) -> set[Port]:
    """Returns the ports at which the node's main table DNATs the connections of outside clients."""
    address_family = socket.AF_INET if family.version == 4 else socket.AF_INET6
    ports: set[Port] = set()
    try:
        with Netlink(NETFILTER) as kernel:
            for name in ("exposed", "host_ports"):
                for element in nftables.dump_set_elements(kernel, address_family, layout.names.table, name):
                    key = decode_attributes(element[_NFTA_SET_ELEM_KEY])[_NFTA_DATA_VALUE]
                    ports.add(_PORT_KEY.unpack(key[-_PORT_KEY.size :]))
    except OSError as error:
        # Without the table, nothing is served.
        if error.errno != errno.ENOENT:
            raise
    return ports
