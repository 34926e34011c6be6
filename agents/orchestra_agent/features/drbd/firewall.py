"""Closes the replication ports of mirrored volumes to everything but the other node.

The two nodes of a link each listen at their endpoint, and connect to the other's. A node's nftables table
admits only the other node's address at its own port. It also keeps its own pods away from the other node's
port, because their packets would arrive there with this node's address.

The table is updated before each connection and after each change of a link. It stays in the kernel while the
agent restarts, like the connections.
"""

import asyncio
import contextlib
import hashlib
import os
from collections.abc import Callable, Collection
from ipaddress import ip_address
from pathlib import Path
from typing import Final, NamedTuple

from orchestra_agent.features.drbd.programs import run
from orchestra_agent.network.netfilter import nftables
from orchestra_agent.node.user_ids import owns_network
from orchestra_agent.volumes.failures import VolumeFailure

# Matches the node's ends of the pods' veth pairs, as `network/addressing/layout.py` names them.
_POD_DEVICES: Final = '"orchp*"'


class Link(NamedTuple):
    """This node's and the other node's "ADDRESS:PORT"."""

    own: str
    other: str


class _Endpoint(NamedTuple):
    # nft's keyword for the address family: "ip" or "ip6".
    family: str
    address: str
    port: int


def table_name(data_dir: Path) -> str:
    """Returns the name of a node's table. It depends on the path, as several agents may share a machine."""
    return f"orchestra-mirrors-{hashlib.sha256(os.fsencode(data_dir.absolute())).hexdigest()[:8]}"


def remove_table(data_dir: Path) -> None:
    """Blocks. Raises: OSError."""
    if owns_network():
        nftables.delete_tables(0, table_name(data_dir))


def _parse_endpoint(text: str) -> _Endpoint:
    """Parses "ADDRESS:PORT", whose address another node has reported. Raises: ValueError."""
    host, _, port = text.rpartition(":")
    address = ip_address(host)
    # The scope of an IPv6 address may be any text.
    if "%" in host or not 0 < int(port) < 1 << 16:
        raise ValueError(text)
    return _Endpoint("ip" if address.version == 4 else "ip6", str(address), int(port))


def _parse_link(link: Link) -> tuple[_Endpoint, _Endpoint]:
    """Returns a link's own and its other endpoint. Raises: VolumeFailure."""
    with contextlib.suppress(ValueError):
        own, other = map(_parse_endpoint, link)
        if own.family == other.family:
            return own, other
    raise VolumeFailure(f"{link.own!r} and {link.other!r} are not two IP addresses of the same version")


def _valid_links(links: Collection[Link]) -> list[tuple[_Endpoint, _Endpoint]]:
    found = []
    for link in sorted(links):
        # `LinkFirewall.check` keeps an invalid link from being connected, and reports it for its own volume.
        with contextlib.suppress(VolumeFailure):
            found.append(_parse_link(link))
    return found


def table_commands(table: str, links: Collection[Link]) -> str:
    """Returns the nft commands that replace the table. Without links, they delete it."""
    # Deleting a table that does not exist is an error, so it is added first.
    removal = f"add table inet {table}\ndelete table inet {table}\n"
    pairs = _valid_links(links)
    if not pairs:
        return removal
    own_ports = ", ".join(sorted({str(own.port) for own, _ in pairs}))
    other_ports = ", ".join(sorted({str(other.port) for _, other in pairs}))
    admitted = "\n".join(
        f"{own.family} saddr {other.address} {own.family} daddr {own.address} tcp dport {own.port} return"
        for own, other in pairs
    )
    withheld = "\n".join(
        f"{each.family} daddr {each.address} tcp dport {each.port} drop" for _, each in pairs
    )
    return f"""{removal}table inet {table} {{
    chain arriving {{
        type filter hook input priority -10;
        tcp dport {{ {own_ports} }} goto to_own_port
    }}
    chain to_own_port {{
        ct direction reply return
        # A pod could forge the other node's address.
        iifname {_POD_DEVICES} drop
        # So could the client of a Service whose endpoint is this port, since it may be masqueraded.
        ct status & dnat != 0 drop
        {admitted}
        drop
    }}
    chain forwarded {{
        type filter hook forward priority -10;
        tcp dport {{ {other_ports} }} goto to_other_port
    }}
    chain leaving {{
        type filter hook output priority -10;
        # DRBD's sockets belong to the kernel. This stops programs without root, such as hostNetwork pods.
        tcp dport {{ {other_ports} }} meta skuid != 0 goto to_other_port
    }}
    chain to_other_port {{
        # Masquerading may give an unrelated connection this number as its source port.
        ct direction reply return
        {withheld}
    }}
    }}
    """


def iptables_matches(links: Collection[Link]) -> dict[str, list[str]]:
    """Returns the packets that an iptables firewall has to accept for the links, by its built-in chain.

    The nftables table checks their addresses.
    """
    pairs = _valid_links(links)
    if not pairs:
        return {}
    # `netfilter/iptables.py` would take a rule with `--dport` for one of the ingress proxy.
    to_port = "-p tcp -m multiport --dports {}".format
    return {
        "INPUT": [to_port(port) for port in sorted({own.port for own, _ in pairs})],
        "OUTPUT": [to_port(port) for port in sorted({other.port for _, other in pairs})],
    }


class LinkFirewall:
    """One node's rules. `accept` makes an iptables firewall that drops by default accept these matches."""

    def __init__(self, data_dir: Path, accept: Callable[[dict[str, list[str]]], None]) -> None:
        self._table = table_name(data_dir)
        self._accept = accept
        self._lock = asyncio.Lock()
        # The links of the last update that has succeeded, or None before the first.
        self.links: frozenset[Link] | None = None

    @staticmethod
    def check(link: Link) -> None:
        """Raises VolumeFailure if a link's addresses are invalid, so that the rules cannot protect it."""
        _parse_link(link)

    async def update(self, current_links: Callable[[], Collection[Link]]) -> None:
        """Replaces the rules in one transaction. Raises: VolumeFailure."""
        async with self._lock:
            links = frozenset(current_links())
            await run("nft", table_commands(self._table, links))
            self.links = links
            self._accept(iptables_matches(links))

    async def is_intact(self) -> bool:
        """Whether the rules are still there. Restarting a firewall may delete all tables."""
        try:
            return not self.links or "drop" in await run("nft", f"list chain inet {self._table} to_own_port")
        except (VolumeFailure, OSError):
            return False
