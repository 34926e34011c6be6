"""The map entries by which the ingress proxy finds the endpoint for a hash value or for a sticky session.

HAProxy's own consistent hashing differs between its versions, and its session cookies cannot be given to a
server that is added at run time. So the agent computes a table from a Service's endpoints, and the backend
passes the result of a look-up to `use-server`. The table depends only on the endpoints' addresses, so it is
the same on every node and after a reload. Its entries are in routes.map, and so change without a reload.

`policies/balancing.py` and `policies/affinity.py` write the look-ups. The variable txn.table has the table's
name, NAME, with which all of its keys begin:

    NAME:HEX           the server for the hash values that begin with these digits; the longest HEX wins
    NAME#GROUP.INDEX.  a member of a group of servers; the entries above then name a GROUP, not a server
    NAME=TOKEN.        the server of a session
    NAME>SERVER.       the token of a server

A table for hash values has about 300 entries for 3 endpoints, and never more than 4,353. Sessions add two
entries for each endpoint.
"""

import hashlib
import struct
from collections.abc import Mapping, Sequence
from typing import Final

from orchestra_agent.features.ingress.haproxy.desired import Address
from orchestra_agent.features.ingress.haproxy.escaping import digest
from orchestra_agent.features.ingress.haproxy.spec import BackendSpec, EndpointTable

# The number of hexadecimal digits of a session's token.
TOKEN_DIGITS: Final = 32
# The prefixes that every endpoint bids for: "", and all those of two digits.
_PREFIXES: Final = ("", *(f"{number:02X}" for number in range(256)))
# How many prefixes of three digits each endpoint bids for. They even out the shares of many endpoints.
_FINE_PREFIXES: Final = 64
_BID_COUNT: Final = len(_PREFIXES) + _FINE_PREFIXES


def table_name(backend: BackendSpec) -> str:
    """Returns the name of a backend's table. Backends that differ only in their directives share one."""
    # The keys for requests begin with a host name, which has no slash. A key that begins with a slash would
    # stay in the map for one more change (see `state.py`), and hide the entries with shorter keys meanwhile.
    # The table has the servers' names, which depend on all their arguments.
    arguments = backend.tls_arguments + backend.server_arguments
    return "t/" + digest(backend.service, backend.protocol, arguments, backend.table)


# The entries of each table that a plan has computed, by its name and its endpoints' servers.
TableCache = dict[tuple[str, frozenset[tuple[Address, str]]], dict[str, str]]


def shared_entries(
    name: str, table: EndpointTable, servers: Mapping[Address, str], cache: TableCache
) -> dict[str, str]:
    """Returns `table_entries`, but computes them only once for all backends that share the table."""
    key = name, frozenset(servers.items())
    if key not in cache:
        cache[key] = table_entries(name, table, servers)
    return cache[key]


def table_entries(name: str, table: EndpointTable, servers: Mapping[Address, str]) -> dict[str, str]:
    """Returns a table's entries. `servers` has the name of each endpoint's server in HAProxy."""
    entries = {}
    if table.salt is not None:
        for address, server in servers.items():
            token = hashlib.sha256(repr((table.salt, address)).encode()).hexdigest()[:TOKEN_DIGITS]
            entries[f"{name}={token}."] = server
            entries[f"{name}>{server}."] = token
    if not table.is_hashed or not servers:
        return entries
    # The servers or groups among which the hash values are divided, by an identity that all nodes share.
    targets = {repr(address): server for address, server in servers.items()}
    if table.subset_size > 1:
        ordered = [servers[address] for address in sorted(servers)]
        group_count = -(-len(ordered) // table.subset_size)
        targets = {str(group): str(group) for group in range(group_count)}
        # The last group is filled up with the first servers.
        for position in range(group_count * table.subset_size):
            group, index = divmod(position, table.subset_size)
            entries[f"{name}#{group}.{index}."] = ordered[position % len(ordered)]
    for prefix, owner in divide_hash_values(list(targets)).items():
        entries[f"{name}:{prefix}"] = targets[owner]
    return entries


def divide_hash_values(identities: Sequence[str]) -> dict[str, str]:
    """Returns the identity that owns each hexadecimal prefix. A value belongs to its longest prefix.

    This is rendezvous hashing: each identity makes a pseudo-random bid for a prefix, and the highest wins. So
    a new identity takes values from the others, but no value moves from one of those to another. There has to
    be at least one identity.
    """
    coarse_bids = []
    # The highest bid for each prefix of three digits, by the prefix's number.
    highest: dict[int, tuple[int, str]] = {}
    for identity in identities:
        bids = struct.unpack(f"!{_BID_COUNT}Q", hashlib.shake_128(identity.encode()).digest(8 * _BID_COUNT))
        coarse_bids.append(bids[: len(_PREFIXES)])
        # A further bid also says which prefix it is for.
        for bid in bids[len(_PREFIXES) :]:
            if bid >= highest.get(bid % 4096, (0, ""))[0]:
                highest[bid % 4096] = bid, identity
    owners = {
        prefix: identities[rivals.index(max(rivals))]
        for prefix, rivals in zip(_PREFIXES, zip(*coarse_bids, strict=True), strict=True)
    }
    owners |= {f"{number:03X}": identity for number, (_, identity) in highest.items()}
    # Leave out each prefix that has the same owner as the next shorter one.
    return {
        prefix: owner
        for prefix, owner in owners.items()
        if not prefix or owner != owners[prefix[:2] if len(prefix) == 3 else ""]
    }
