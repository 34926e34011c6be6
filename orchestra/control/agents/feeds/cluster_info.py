"""What agents are told about the cluster: its masters, and the pace that goes with its size."""

from collections.abc import Callable, Sequence

from orchestra.base.log import get_logger
from orchestra.base.units import NS_PER_MS
from orchestra.control.agents.heartbeat_intervals import SMALL, Pace, pace_of
from orchestra.control.agents.session import AgentSession
from orchestra.control.controllers.framework.liveness import Liveness
from orchestra.pb import agent_v1_pb2 as agent

log = get_logger("agents")


class Welcomes:
    """Makes the first Welcome of each session, and a further one when its content has changed.

    masters: every master's API address. nodes: the size of the cluster. large_nodes: see pace.LARGE_NODES.
    """

    def __init__(
        self,
        master: str,
        masters: Callable[[], Sequence[str]],
        lease_ms: int,
        nodes: Callable[[], int],
        large_nodes: int,
        liveness: Liveness,
    ) -> None:
        self._master = master
        self._masters = masters
        self._lease_ms = lease_ms
        self._nodes = nodes
        self._large_nodes = large_nodes
        self._liveness = liveness
        self._pace = SMALL

    def pace(self) -> Pace:
        """The pace for the cluster's present size."""
        nodes = self._nodes()
        pace = pace_of(nodes, self._pace, self._large_nodes)
        if pace is not self._pace:
            self._pace = pace
            self._liveness.slack_ns = pace.slack_ms * NS_PER_MS
            log.info(
                "the cluster's size sets the pace of agents", nodes=nodes, heartbeat_ms=pace.heartbeat_ms,
                ping_ms=pace.keepalive.interval_ms, followers_hold=pace.is_large,
            )  # fmt: skip
        return pace

    def choice(self, register: agent.Register) -> agent.MasterMessage | None:
        """The refusal with which a new agent of a large cluster chooses its master, so that they spread."""
        if not register.may_choose_master or not (pace := self.pace()).is_large:
            return None
        why = "the cluster is large: register through any master"
        refused = agent.Refused(reason=why, masters=self._masters(), pace=pace.message())
        return agent.MasterMessage(refused=refused)

    def first(self, session: AgentSession, *, takes_receipt: bool) -> agent.MasterMessage:
        """The Welcome that accepts an agent."""
        message = self._welcome(session, tuple(self._masters()), self._pace_for(session))
        welcome = message.welcome
        welcome.master = self._master
        welcome.lease_ms = self._lease_ms
        welcome.attends = True
        welcome.takes_receipt = takes_receipt
        return message

    def renew(self, session: AgentSession) -> None:
        """Tells an agent what has changed. One that has joined a lone master would know no other."""
        masters = tuple(self._masters())
        pace = self._pace_for(session)
        if masters != session.masters or pace is not session.pace:
            session.outbox.send(self._welcome(session, masters, pace))

    def _pace_for(self, session: AgentSession) -> Pace:
        pace = self.pace()
        return pace if session.follows_pace else SMALL

    @staticmethod
    def _welcome(session: AgentSession, masters: tuple[str, ...], pace: Pace) -> agent.MasterMessage:
        if session.origin is not None:
            session.origin.keepalive = pace.keepalive if pace.is_large else None
        session.masters = masters
        session.pace = pace
        welcome = agent.Welcome(masters=masters, heartbeat_interval_ms=pace.heartbeat_ms, pace=pace.message())
        return agent.MasterMessage(welcome=welcome)
