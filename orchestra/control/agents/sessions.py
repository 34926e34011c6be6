"""The leader's table of open sessions, by node name. It also resolves conflicts over a name."""

from collections.abc import Iterator
from typing import Final

from orchestra.base.clock import Clock
from orchestra.base.errors import Unavailable
from orchestra.control.agents.heartbeat_intervals import SESSIONS_MAX
from orchestra.control.agents.nodes.registration import data_directory_id
from orchestra.control.agents.session import AgentSession
from orchestra.control.controllers.framework.liveness import Liveness
from orchestra.pb import agent_v1_pb2 as agent

# How long a new session of the same agent waits for its old one to end.
REPLACE_SECONDS: Final = 5.0
# How long to wait for a node's session to end before another agent is refused that node's name. If the old
# agent was just killed, the leader needs a moment to notice that its stream is closed.
NOTICE_SECONDS: Final = 0.2
# A session remembers the instances of at most this many other agents that were refused its node's name.
COMPETING_INSTANCES_MAX: Final = 16


class SessionTable:
    """Holds at most one session for each node name, and at most SESSIONS_MAX in all."""

    def __init__(self, liveness: Liveness, clock: Clock) -> None:
        self._liveness = liveness
        self._clock = clock
        self._sessions: dict[str, AgentSession] = {}

    def __iter__(self) -> Iterator[AgentSession]:
        return iter(self._sessions.values())

    def get(self, node: str) -> AgentSession | None:
        """Returns the node's session, even if it is closing."""
        return self._sessions.get(node)

    def add(self, session: AgentSession) -> None:
        """Adds a session. Call it in the same event loop iteration in which `reserve_name` has succeeded."""
        self._sessions[session.node] = session

    def remove(self, session: AgentSession) -> None:
        """Removes a session that has ended, unless a newer session has replaced it."""
        if self._sessions.get(session.node) is session:
            del self._sessions[session.node]

    async def reserve_name(self, register: agent.Register) -> str:
        """Makes a node's name available to a registering agent. Returns "", or the reason why it cannot.

        An older session of the same agent, or of an earlier agent on the same data directory, is ended first.
        The name is not held for the caller, which must call `add` before it awaits anything else.
        """
        if len(self._sessions) >= SESSIONS_MAX:
            return f"this master already serves {SESSIONS_MAX} agents"
        old = self._sessions.get(register.name)
        if old is None:
            return ""
        # Only one agent at a time can run on a data directory, so a new agent there has replaced the old one.
        has_same_data_directory = old.data_directory_id != "" and old.data_directory_id == data_directory_id(
            register
        )
        is_successor = old.instance == register.instance or has_same_data_directory
        if not is_successor and not old.outbox.closed and not await old.wait_until_ended(NOTICE_SECONDS):
            if len(old.competing_instances) >= COMPETING_INSTANCES_MAX:
                old.competing_instances.clear()
            # This records when the refused agent first asked for the name, for `is_displaced`.
            old.competing_instances.setdefault(register.instance, self._clock.monotonic_ns())
            return (
                f'another agent named "{register.name}" is connected: give this one a name of its own '
                "(--name), or stop the other"
            )
        # If the same agent process has reconnected, `is_replaced` keeps the leader from concluding that the
        # agent has stopped when the old session ends.
        old.is_replaced = old.instance == register.instance
        old.outbox.close(Unavailable("the agent has dialled again: this session is over"))
        if not await old.wait_until_ended(REPLACE_SECONDS):
            return f'the old session of "{register.name}" has not ended yet'
        if register.name in self._sessions:
            return f'another agent named "{register.name}" was faster'
        return ""

    def is_displaced(self, register: agent.Register) -> bool:
        """Whether the registering agent's node name is in use by another agent that is certainly alive.

        That is so if the connected agent has sent a message since `reserve_name` first refused the
        registering one. Without such a message, the open session may belong to an agent that has died. An
        agent that is told that it is displaced stops its pods.
        """
        state = self._liveness.state(register.name)
        holder = self._sessions.get(register.name)
        asked_ns = holder.competing_instances.get(register.instance) if holder is not None else None
        return (
            state is not None
            and asked_ns is not None
            and state.connected
            and state.last_message_ns > asked_ns
        )
