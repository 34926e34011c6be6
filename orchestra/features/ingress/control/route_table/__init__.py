"""The cluster's table of HTTP routing rules, merged from all Ingresses and Gateway API objects.

The Ingress and Gateway controllers put their objects' routes into the table, and its changes are sent to the
proxies. The terms are those of `routes_v1.proto`:

- A source is an object that defines routes. Its name is KIND/NAMESPACE/NAME.
- A front is a listening port of the proxies: either on every node's address, or on one Gateway's address.
- A host is the list of rules for one host name at one front. Several sources may contribute to it.
- The table is sent entry by entry: one front, one host or one certificate.

A change marks only the entries that it affects, and `take_changes()` merges only those. Rules are stored in
their protobuf encoding, so merging a host needs only a sort and a concatenation.
"""

from orchestra.features.ingress.control.route_table.merging import (
    BYTES_PER_HOSTNAME_MAX,
    RULES_PER_HOSTNAME_MAX,
)
from orchestra.features.ingress.control.route_table.ranking import Precedence, RankedRule, Tier, rank_rule
from orchestra.features.ingress.control.route_table.sources import (
    BACKEND_PROTOCOLS,
    HostKey,
    HostPart,
    Overlap,
    Protection,
    RouteConflict,
    SourceRoutes,
    node_front_name,
    parent_wildcard,
)
from orchestra.features.ingress.control.route_table.table import EntryChange, RouteTable, entry_removal

__all__ = [
    "BACKEND_PROTOCOLS",
    "BYTES_PER_HOSTNAME_MAX",
    "RULES_PER_HOSTNAME_MAX",
    "EntryChange",
    "HostKey",
    "HostPart",
    "Overlap",
    "Precedence",
    "Protection",
    "RankedRule",
    "RouteConflict",
    "RouteTable",
    "SourceRoutes",
    "Tier",
    "entry_removal",
    "node_front_name",
    "parent_wildcard",
    "rank_rule",
]
