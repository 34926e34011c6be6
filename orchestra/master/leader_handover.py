"""Transfers leadership away from a master that no node can reach directly.

An agent that cannot reach the leader connects to another master, which relays its session. If every session
is relayed, the leader hands over to one of the relaying masters. If there are no sessions at all, it remains
the leader.
"""

import asyncio
from typing import Final

from orchestra.api.grpc.members import Members
from orchestra.base.errors import ApiError
from orchestra.base.log import get_logger
from orchestra.control.agents.hub import AgentHub
from orchestra.pb import api_v1_pb2 as api
from orchestra.store.kv.contract import StoreUnavailable

CHECK_SECONDS: Final = 5.0
# All sessions must be relayed in this many consecutive checks, so that a short outage changes nothing.
_CHECKS_REQUIRED: Final = 2

log = get_logger("master")


async def transfer_when_unreachable(hub: AgentHub, members: Members) -> None:
    """Checks periodically whether all sessions are relayed, and then transfers leadership. Never returns."""
    checks = 0
    while True:
        await asyncio.sleep(CHECK_SECONDS)
        # The list is empty if any node can reach this master directly.
        relays = hub.reachability.relaying_masters()
        checks = checks + 1 if relays else 0
        if checks < _CHECKS_REQUIRED:
            continue
        # The master that relays the most sessions is first. If the transfer fails, the next check tries the
        # next master in the list.
        successor = relays[(checks - _CHECKS_REQUIRED) % len(relays)]
        log.warning("no node reaches this master: transferring leadership", to=successor)
        try:
            await members.move_leader(api.MemberRequest(member=successor))
        except (ApiError, StoreUnavailable) as error:
            log.info("could not transfer leadership", to=successor, why=error)
