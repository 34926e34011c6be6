"""Hands the lead over when no node reaches this master, and others relay their sessions.

The successor is one that nodes are known to reach. Nodes that are off have no session, so they cause no
hand-over, and the lead does not go round.
"""

import asyncio
from typing import Final

from orchestra.api.grpc.members import Members
from orchestra.base.errors import ApiError
from orchestra.base.log import get_logger
from orchestra.control.agents.hub import AgentHub
from orchestra.pb import api_v1_pb2 as api
from orchestra.store.kv.contract import StoreUnavailable

# It takes two checks in a row: a link that is back soon changes nothing.
CHECK_SECONDS: Final = 5.0

log = get_logger("master")


async def leave_when_unreached(hub: AgentHub, members: Members) -> None:
    """Runs for as long as this master leads."""
    checks = 0
    while True:
        await asyncio.sleep(CHECK_SECONDS)
        relays = hub.reachability.relaying_masters()
        checks = checks + 1 if relays else 0
        if checks < 2:
            continue
        successor = relays[(checks - 2) % len(relays)]
        log.warning("no node reaches this master: handing the lead over", to=successor)
        try:
            await members.move_leader(api.MemberRequest(member=successor))
        except (ApiError, StoreUnavailable) as error:
            log.info("could not hand the lead over", to=successor, why=error)
