"""Applies NetworkPolicies to the clients of the userspace proxy, whose connections count as the node's."""

from dataclasses import dataclass
from typing import TYPE_CHECKING

from orchestra_agent.network.addressing.ipam import pod_number_of
from orchestra_agent.network.addressing.layout import RELAYED_MARK, NetworkLayout
from orchestra_agent.network.services.endpoints import Address
from orchestra_agent.network.services.frontends import PROTOCOL_NUMBERS, parse_ip
from orchestra_agent.node.address import is_assigned

if TYPE_CHECKING:
    from orchestra_agent.network.policies.model import Verdicts


@dataclass(frozen=True, slots=True)
class PolicyScreen:
    """A `Screen`, with a copy of the policies in force."""

    layout: NetworkLayout
    # None on a node without policies.
    verdicts: "Verdicts | None"

    def __call__(self, client: str, endpoint: Address, protocol: str) -> int | None:
        layout = self.layout
        ip = parse_ip(endpoint.host)
        if ip is None or not any(ip in each.cluster_cidr for each in layout.families):
            return 0
        if client.startswith("127.") or is_assigned(client):
            return 0
        number = pod_number_of(layout, endpoint.host)
        if not number:
            # The nodes of a local cluster share a network namespace, so each takes the others for itself.
            return RELAYED_MARK if layout.address.is_loopback else 0
        if self.verdicts is None:
            return 0
        is_allowed = self.verdicts.allows(
            number, "ingress", client, PROTOCOL_NUMBERS[protocol], endpoint.port
        )
        return 0 if is_allowed else None
