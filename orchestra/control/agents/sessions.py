"""All open sessions, by node name; decides whether an agent may take over a name."""

from collections.abc import Iterator
from typing import Final

from orchestra.base.clock import Clock
from orchestra.base.errors import Unavailable
from orchestra.control.agents.heartbeat_intervals import SESSIONS_MAX
from orchestra.control.agents.nodes.registration import home_of
from orchestra.control.agents.session import AgentSession
from orchestra.control.controllers.framework.liveness import Liveness
from orchestra.pb import agent_v1_pb2 as agent

# How long a new session of the same agent waits for its old one to end.
REPLACE_SECONDS: Final = 5.0
# How long after an agent was killed its stream may still look open, while its successor already dials.
NOTICE_SECONDS: Final = 0.2
# Instances remembered that ask for the name of one connected node.
RIVALS_MAX: Final = 16


class Sessions:
    """One session for each node name. Bound: SESSIONS_MAX."""

    def __init__(self, liveness: Liveness, clock: Clock) -> None:
        self._liveness = liveness
        self._clock = clock
        self._sessions: dict[str, AgentSession] = {}

    def __iter__(self) -> Iterator[AgentSession]:
        return iter(self._sessions.values())

    def get(self, node: str) -> AgentSession | None:
        """The node's session, also while it is closing."""
        return self._sessions.get(node)

    def add(self, session: AgentSession) -> None:
        """Registers a session whose name claim() found free, in the same turn of the event loop."""
        self._sessions[session.node] = session

    def remove(self, session: AgentSession) -> None:
        """The session has ended."""
        if self._sessions.get(session.node) is session:
            del self._sessions[session.node]

    async def claim(self, register: agent.Register) -> str:
        """Why the agent cannot have its node name; "" if it can.

        Ends an old session of the same agent first.
        """
        if len(self._sessions) >= SESSIONS_MAX:
            return f"this master already serves {SESSIONS_MAX} agents"
        old = self._sessions.get(register.name)
        if old is None:
            return ""
        # Only one agent at a time runs on a data directory, so that a new one there replaces the old.
        is_successor = old.instance == register.instance or old.home == home_of(register) != ""
        if not is_successor and not old.outbox.closed and not await old.has_ended(NOTICE_SECONDS):
            if len(old.rivals) >= RIVALS_MAX:
                old.rivals.clear()
            old.rivals.setdefault(register.instance, self._clock.monotonic_ns())
            return (
                f'another agent named "{register.name}" is connected: give this one a name of its own '
                "(--name), or stop the other"
            )
        old.is_replaced = old.instance == register.instance
        old.outbox.close(Unavailable("the agent has dialled again: this session is over"))
        if not await old.has_ended(REPLACE_SECONDS):
            return f'the old session of "{register.name}" has not ended yet'
        if register.name in self._sessions:
            return f'another agent named "{register.name}" was faster'
        return ""

    def is_displaced(self, register: agent.Register) -> bool:
        """Whether the agent that has the name has sent heartbeats since this one first asked for it.

        Then two machines run under one name; otherwise the connected one may be dead.
        """
        state = self._liveness.state(register.name)
        holder = self._sessions.get(register.name)
        asked_ns = holder.rivals.get(register.instance) if holder is not None else None
        return (
            state is not None
            and asked_ns is not None
            and state.connected
            and state.last_message_ns > asked_ns
        )
