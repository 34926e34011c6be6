"""Decides when a pod may take over the addresses of the pod that it replaces.

Packet filters know a remote pod only by its addresses. So each node that allows the predecessor something
that the successor may not do has to confirm first that it has forgotten the addresses. Usually there is no
such node.
"""

import asyncio
from collections.abc import Collection
from ipaddress import ip_address, ip_network
from typing import Final

from orchestra.base.errors import BadRequest
from orchestra.control.agents.hub import AgentHub
from orchestra.informers import BY_NODE
from orchestra.objects.kinds import NODE, POD
from orchestra.objects.pods.network import HANDOVER_SECONDS
from orchestra.objects.traffic.peers import own_addresses
from orchestra.pb import agent_v1_pb2 as agent

_POLL_SECONDS: Final = 0.02


async def hand_over(hub: AgentHub, request: agent.AddressHandover) -> str:
    """Returns "" once the successor may have the addresses, or else why it may not. Raises: BadRequest."""
    _check_addresses(hub, request)
    addresses = list(request.addresses)
    await hub.policies.wait_until_applied()
    old = request.predecessor
    new = request.successor
    unconfirmed = hub.policies.nodes_granting_more(old, new, addresses)
    if (project_pods := hub.feed.project_pods) is not None:
        unconfirmed |= project_pods.nodes_granting(set(old.metadata.labels) - set(new.metadata.labels))
    if not unconfirmed:
        return ""

    async def confirm(node: str) -> None:
        while not await _make_forget(hub, node, addresses):  # noqa: ASYNC110
            await asyncio.sleep(_POLL_SECONDS)
        unconfirmed.remove(node)

    try:
        async with asyncio.timeout(HANDOVER_SECONDS + hub.rounds.delay_ms() / 1000):
            # The predecessor's last status may still be on its way to the store.
            while _is_in_use(hub, request.node, addresses):  # noqa: ASYNC110
                await asyncio.sleep(_POLL_SECONDS)
            await hub.policies.wait_until_applied()
            await asyncio.gather(*map(confirm, sorted(unconfirmed)))
    except TimeoutError:
        return f"the node {min(unconfirmed)} has not confirmed that the previous pod's permissions have ended"
    return ""


def _check_addresses(hub: AgentHub, request: agent.AddressHandover) -> None:
    """Keeps a node from having the connections of other nodes' pods forgotten."""
    node = hub.informers.of(NODE).get("", request.node)
    cidrs = [] if node is None else [ip_network(each, strict=False) for each in node.spec.podCIDRs]
    try:
        addresses = [ip_address(each) for each in request.addresses]
    except ValueError as error:
        raise BadRequest(str(error)) from None
    is_own = all(any(address in cidr for cidr in cidrs) for address in addresses)
    if not is_own or not 0 < len(addresses) <= len(cidrs):
        raise BadRequest(f'these are not the addresses of a pod of the node "{request.node}"')


def _is_in_use(hub: AgentHub, node: str, addresses: Collection[str]) -> bool:
    pods = hub.informers.of(POD).by_index(BY_NODE, node)
    return any(address in addresses for pod in pods for address in own_addresses(pod))


async def _make_forget(hub: AgentHub, node: str, addresses: Collection[str]) -> bool:
    """Returns whether a node has applied all updates so far, and dropped the addresses' connections."""
    session = hub.session(node)
    if session is None or not session.synced:
        return False
    await session.outbox.applied()
    if session.outbox.closed:
        return False
    return await hub.usage_queries.ask_to_forget(session, addresses)
