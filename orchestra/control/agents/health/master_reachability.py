"""Reports which masters the connected nodes cannot reach.

An agent that cannot reach the leader connects to another master, which *relays* its session. If all sessions
are relayed because no node can reach the leader, the leader hands its role to one of the `relaying_masters`.
"""

import asyncio
import contextlib
import random
from collections import Counter
from collections.abc import Iterator
from typing import Final

from orchestra.control.agents.sessions import SessionTable
from orchestra.pb import agent_v1_pb2 as agent
from orchestra.pb import api_v1_pb2 as api

# The most nodes that are asked at once to test all masters. Each node makes a TLS handshake with every
# master.
NODES_MAX: Final = 100
# How long to wait for the nodes' reports: a little longer than an agent's timeout for connecting.
_ANSWER_SECONDS: Final = 3.5


class MasterReachability:
    """Reads from each session's last heartbeat which masters the agent has failed to reach.

    Normally an agent notices only that it cannot reach the leader. `try_masters` makes it test all masters.
    """

    def __init__(self, sessions: SessionTable, rng: random.Random) -> None:
        self._sessions = sessions
        self._rng = rng
        self._try_masters_lock = asyncio.Lock()

    async def try_masters(self) -> None:
        """Asks a random sample of nodes to connect to every master, and waits until they have reported.

        A call that overlaps with an earlier call asks no nodes itself, and only waits for the earlier one.
        """
        is_already_running = self._try_masters_lock.locked()
        async with self._try_masters_lock:
            candidates = [
                session for session in self._sessions if session.synced and len(session.masters) > 1
            ]
            asked = (
                [] if is_already_running else self._rng.sample(candidates, min(len(candidates), NODES_MAX))
            )
            answers = [asyncio.Event() for _ in asked]
            for session, answer in zip(asked, answers, strict=True):
                # The session sets this event when the agent reports the result of its connection attempts.
                session.has_tried_masters = answer
                welcome = agent.Welcome(masters=session.masters, try_masters=True)
                session.outbox.send(agent.MasterMessage(welcome=welcome))
            with contextlib.suppress(TimeoutError):
                async with asyncio.timeout(_ANSWER_SECONDS):
                    for answer in answers:
                        await answer.wait()

    def detours(self) -> Iterator[api.Detour]:
        """Yields a `Detour` for each node that has failed to reach a master.

        It tells users the addresses that the node has not reached, and which master relays its session.
        """
        for session in self._sessions:
            if session.heartbeat is not None and session.heartbeat.unreached_masters:
                reported = session.heartbeat.unreached_masters
                unreached = [address for address in session.masters if address in reported]
                yield api.Detour(node=session.node, unreached=unreached, relay=session.relay)

    def relaying_masters(self) -> list[str]:
        """Returns the masters that relay sessions, if no node can reach this master, which is the leader.

        The master that relays the most sessions is first. If any node reaches the leader, the list is empty.
        """
        counts: Counter[str] = Counter()
        for session in self._sessions:
            if not session.relay or session.heartbeat is None or not session.heartbeat.unreached_masters:
                return []
            counts[session.relay] += 1
        return [name for name, _ in counts.most_common()]
