"""Which masters the connected nodes do not reach, as their agents report it."""

import asyncio
import contextlib
import random
from collections import Counter
from collections.abc import Iterator
from typing import Final

from orchestra.control.agents.sessions import Sessions
from orchestra.pb import agent_v1_pb2 as agent
from orchestra.pb import api_v1_pb2 as api

# The most nodes that dial the masters at once: each costs every master a handshake.
NODES_MAX: Final = 100
# A little longer than an agent waits for a connection.
_ANSWER_SECONDS: Final = 3.5


class Reach:
    """Reads the sessions' last heartbeats. An agent reports by itself only a leader that it has missed."""

    def __init__(self, sessions: Sessions, rng: random.Random) -> None:
        self._sessions = sessions
        self._rng = rng
        self._trying = asyncio.Lock()

    async def try_masters(self) -> None:
        """Has some nodes dial every master, and waits until they have reported. Callers share one round."""
        is_shared = self._trying.locked()
        async with self._trying:
            able = [session for session in self._sessions if session.synced and len(session.masters) > 1]
            asked = [] if is_shared else self._rng.sample(able, min(len(able), NODES_MAX))
            answers = [asyncio.Event() for _ in asked]
            for session, answer in zip(asked, answers, strict=True):
                session.has_tried_masters = answer
                welcome = agent.Welcome(masters=session.masters, try_masters=True)
                session.outbox.send(agent.MasterMessage(welcome=welcome))
            with contextlib.suppress(TimeoutError):
                async with asyncio.timeout(_ANSWER_SECONDS):
                    for answer in answers:
                        await answer.wait()

    def detours(self) -> Iterator[api.Detour]:
        """The nodes that do not reach a master."""
        for session in self._sessions:
            if session.heartbeat is not None and (unreached := session.heartbeat.unreached_masters):
                known = [address for address in session.masters if address in unreached]
                yield api.Detour(node=session.node, unreached=known, relay=session.relay)

    def relaying_masters(self) -> list[str]:
        """If no node reaches this master: those that relay the sessions, the busiest first. Else none."""
        counts: Counter[str] = Counter()
        for session in self._sessions:
            if not session.relay or session.heartbeat is None or not session.heartbeat.unreached_masters:
                return []
            counts[session.relay] += 1
        return [name for name, _ in counts.most_common()]
