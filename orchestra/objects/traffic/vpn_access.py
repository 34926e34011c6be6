"""Lets the ingress rules of NetworkPolicies admit the VPN's clients by a selector.

The clients count as a pod in kube-system with VPN_LABELS, but only for a peer that names these labels. A rule
for all of kube-system, or for all namespaces, is meant for the cluster's own pods.
"""

from collections.abc import Mapping, Sequence

from orchestra.objects.copying import copy_of
from orchestra.objects.selectors import selector_from
from orchestra.objects.traffic.peers import SYSTEM, VPN_LABELS, names_vpn
from orchestra.pb import networking


def mentions_vpn(policy: networking.NetworkPolicy) -> bool:
    """Whether `with_vpn_rules` may change a policy."""
    return any(names_vpn(peer) for rule in policy.spec.ingress for peer in getattr(rule, "from"))


def with_vpn_rules(
    policy: networking.NetworkPolicy, source_cidrs: Sequence[str], system_labels: Mapping[str, str]
) -> networking.NetworkPolicy:
    """Returns the policy with ipBlocks for `source_cidrs` in each ingress rule that selects the clients.

    `system_labels` are the labels of the namespace kube-system.
    """
    if not source_cidrs or not mentions_vpn(policy):
        return policy

    def selects_clients(peer: networking.NetworkPolicyPeer) -> bool:
        if not names_vpn(peer) or not selector_from(peer.podSelector).matches(VPN_LABELS):
            return False
        if peer.HasField("namespaceSelector"):
            return selector_from(peer.namespaceSelector).matches(system_labels)
        return bool(policy.metadata.namespace == SYSTEM)

    extended: networking.NetworkPolicy = copy_of(policy)
    for rule in extended.spec.ingress:
        peers = getattr(rule, "from")
        if any(map(selects_clients, peers)):
            for cidr in source_cidrs:
                peers.add().ipBlock.cidr = cidr
    return extended
