"""Scopes: the record of where the cluster was when a port or a host name was created.

A scope is one of these texts:

    lone        the cluster was one machine with a public address of its own
    public      it had a public node
    sites:A,B   it had no public node, and these sites. With no site, it includes no node.

An object has a *key* for each thing that it exposes: each host name, or the kind of its ports. The annotation
SCOPE_ANNOTATION has the scope of the first keys, followed by `KEY=SCOPE` for each key that was added later
under another scope. UNRECORDED, or a missing annotation, stands for the cluster's `Policy.default_scope`. So
the objects of a cluster at one site have no annotation.
"""

from collections.abc import Collection, Iterable, Mapping
from typing import Final, NamedTuple

from orchestra.objects.exposure.nodes import NodePlace, PublicAddress

# Admission writes it. A client can only narrow it.
SCOPE_ANNOTATION: Final = "orchestra.dev/exposure-scope"
LONE: Final = "lone"
PUBLIC: Final = "public"
UNRECORDED: Final = "-"
_SITES_PREFIX: Final = "sites:"
NOWHERE: Final = _SITES_PREFIX


def sites_scope(sites: Iterable[str]) -> str:
    return _SITES_PREFIX + ",".join(sorted(sites))


def scope_of_cluster(nodes: Collection[NodePlace]) -> str:
    """Returns the scope of what is created in a cluster with these nodes."""
    if [node.public_address for node in nodes] == [PublicAddress.OWN]:
        return LONE
    # What the masters have only inferred must not open anything on the nodes that join later.
    if any(node.is_public and node.public_address is not PublicAddress.NAT for node in nodes):
        return PUBLIC
    return sites_scope({site for node in nodes for site in node.sites})


def includes(scope: str, node: NodePlace) -> bool:
    """Whether a scope lets a node serve strangers. A text that is no scope includes no node."""
    if scope in (LONE, PUBLIC):
        return True
    # A VM can be at a private site, for example if it reaches the masters through the owner's own VPN.
    return node.public_address is not PublicAddress.OWN and not node.sites.isdisjoint(_sites_of(scope))


def _sites_of(scope: str) -> set[str]:
    is_of_sites = scope.startswith(_SITES_PREFIX)
    return set(scope.removeprefix(_SITES_PREFIX).split(",")) - {""} if is_of_sites else set()


def narrower(first: str, second: str) -> str:
    """Returns the scope that serves strangers only where both scopes do."""
    for widest in (LONE, PUBLIC):
        if widest in (first, second):
            other = second if first == widest else first
            return other if other in (LONE, PUBLIC) else sites_scope(_sites_of(other))
    return sites_scope(_sites_of(first) & _sites_of(second))


def resolved(scope: str, default_scope: str) -> str:
    return default_scope if scope == UNRECORDED else scope


class ScopeRecord(NamedTuple):
    """The parsed value of SCOPE_ANNOTATION."""

    first: str
    later: dict[str, str]

    @classmethod
    def parse(cls, text: str) -> "ScopeRecord":
        first, *others = text.split() or [UNRECORDED]
        return cls(first, {key: scope for key, _, scope in (word.partition("=") for word in others)})

    def __str__(self) -> str:
        """Returns the annotation's value, which is "" if the object needs none."""
        words = [self.first, *(f"{key}={scope}" for key, scope in sorted(self.later.items()))]
        return "" if words == [UNRECORDED] else " ".join(words)

    def scope_of(self, key: str) -> str:
        return self.later.get(key, self.first)

    def spelled_out(self, default_scope: str) -> "ScopeRecord":
        """Returns the record without UNRECORDED, which means something else in another cluster."""
        later = {key: resolved(scope, default_scope) for key, scope in self.later.items()}
        return ScopeRecord(resolved(self.first, default_scope), later)

    def narrowed(self, limits: Mapping[str, str], default_scope: str) -> "ScopeRecord":
        """Returns the record in which no key is wider than its limit. `limits` has all keys."""
        scopes = {}
        for key, limit in limits.items():
            before = resolved(self.scope_of(key), default_scope)
            after = narrower(before, resolved(limit, default_scope))
            scopes[key] = self.scope_of(key) if after == before else after
        first = self.first if not scopes or self.first in scopes.values() else min(scopes.values())
        return ScopeRecord(first, {key: each for key, each in scopes.items() if each != first})

    def updated(self, old_keys: Collection[str], keys: Collection[str], scope: str) -> "ScopeRecord":
        """Returns the record after an object's keys have changed. The new keys get `scope`."""
        if not any(key in old_keys for key in keys):
            return ScopeRecord(scope if keys else UNRECORDED, {})
        scopes = {key: self.scope_of(key) if key in old_keys else scope for key in keys}
        return ScopeRecord(self.first, {key: each for key, each in scopes.items() if each != self.first})
