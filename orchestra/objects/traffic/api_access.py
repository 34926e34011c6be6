"""Makes NetworkPolicy egress rules for the Kubernetes API work with whatever port the masters listen on.

Policies are checked after a Service's address has been translated, so a rule must allow the API server's own
port. In Kubernetes this is 443 at cloud providers and 6443 elsewhere, so Helm charts allow those two ports.
We therefore let a rule that allows either of them at a master's address also allow that master's real port.

The leader adds such rules to a copy of each policy, from which it computes what the nodes enforce.
`verdicts.py` computes whether the policies allow a given connection without these extra rules. It instead
treats a master's real port as 443 or 6443, and the two must agree.
"""

from collections.abc import Collection
from ipaddress import ip_address, ip_network
from typing import Final

from orchestra.objects import intstr
from orchestra.objects.copying import copy_of
from orchestra.pb import core, networking

USUAL_API_PORTS: Final = (443, 6443)
# The Endpoints object `kubernetes` is ignored if it has more entries than this. No cluster has so many
# masters, so a user must have written them, and each could add a rule to every policy.
_SERVERS_MAX: Final = 64

# The IP address of a master, in its shortest form, and the TCP port of its API.
ApiServer = tuple[str, int]


def api_servers(endpoints: core.Endpoints | None) -> frozenset[ApiServer]:
    """Returns the masters that the Endpoints object `kubernetes` lists, ignoring addresses of pods.

    That object is safe to trust because the leader reverts every edit of it. EndpointSlices are not: any user
    who may write one in the namespace `default` could label it for the Service `kubernetes`, and so open the
    ports that it lists in the policies of every namespace.
    """
    if endpoints is None:
        return frozenset()
    if sum(len(subset.addresses) * len(subset.ports) for subset in endpoints.subsets) > _SERVERS_MAX:
        return frozenset()
    return frozenset(
        (str(ip_address(address.ip)), port.port)
        for subset in endpoints.subsets
        for address in subset.addresses
        for port in subset.ports
        if not address.HasField("targetRef") and (port.protocol or "TCP") == "TCP"
    )


def with_api_rules(
    policy: networking.NetworkPolicy, servers: Collection[ApiServer]
) -> networking.NetworkPolicy:
    """Returns the policy with an extra egress rule for each master that it allows on port 443 or 6443."""
    rules = [rule for rule in policy.spec.egress if any(map(_has_usual_port, rule.ports))]
    allowed = [
        server for server in sorted(servers) if any(_includes_address(rule, server[0]) for rule in rules)
    ]
    if not allowed:
        return policy
    extended: networking.NetworkPolicy = copy_of(policy)
    for address, port in allowed:
        rule = extended.spec.egress.add()
        rule.to.add().ipBlock.cidr = str(ip_network(address))
        rule.ports.add(protocol="TCP", port=intstr.of(port))
    return extended


def _has_usual_port(port: networking.NetworkPolicyPort) -> bool:
    first = intstr.value_of(port.port)
    if (port.protocol or "TCP") != "TCP" or isinstance(first, str):
        return False
    return any(first <= usual <= (port.endPort or first) for usual in USUAL_API_PORTS)


def _includes_address(rule: networking.NetworkPolicyEgressRule, address: str) -> bool:
    """Whether a rule's peers include a master's address. Only an ipBlock can, since a master is not a pod."""
    ip = ip_address(address)
    blocks = [peer.ipBlock for peer in rule.to if peer.HasField("ipBlock")]
    return not rule.to or any(
        ip in ip_network(block.cidr, strict=False)
        and not any(ip in ip_network(excepted, strict=False) for excepted in getattr(block, "except"))
        for block in blocks
    )
