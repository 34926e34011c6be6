"""Builds the Welcome messages, which give an agent the masters' addresses and its heartbeat interval.

The leader sends the first Welcome when it accepts a session. After each heartbeat, the agent gets another if
the content has changed. In a large cluster, agents connect to any master, which relays their sessions to the
leader.
"""

from collections.abc import Callable, Sequence

from orchestra.base.log import get_logger
from orchestra.base.units import NS_PER_MS
from orchestra.control.agents.heartbeat_intervals import (
    SMALL_CLUSTER_PACE,
    Pace,
    pace_of,
    site_ping_timeout_ms,
)
from orchestra.control.agents.session import AgentSession
from orchestra.control.controllers.framework.liveness import Liveness
from orchestra.control.controllers.framework.sites import Sites
from orchestra.pb import agent_v1_pb2 as agent

log = get_logger("agents")


class WelcomeSender:
    """Builds the first Welcome of each session, and sends another when its content has changed.

    Args:
        master: this master's name.
        masters: returns the API addresses of all masters.
        lease_ms: how long after its last answered heartbeat an agent kills the pods that must never run
            twice, such as those of StatefulSets. Their replacements can then start safely on other nodes.
        nodes: returns the number of nodes in the cluster.
        large_nodes: the number of nodes above which the cluster is large.
        liveness: the connection states of all nodes, from which controllers tell that a node is down.
        sites: the nodes' sites. In a cluster of several sites, pings have a longer timeout.
    """

    def __init__(
        self,
        master: str,
        masters: Callable[[], Sequence[str]],
        lease_ms: int,
        nodes: Callable[[], int],
        large_nodes: int,
        liveness: Liveness,
        sites: Sites,
        is_witness: Callable[[str], bool],
    ) -> None:
        self._master = master
        self._masters = masters
        self._lease_ms = lease_ms
        self._nodes = nodes
        self._large_nodes = large_nodes
        self._liveness = liveness
        self._sites = sites
        self._is_witness = is_witness
        self._pace = SMALL_CLUSTER_PACE

    def pace(self) -> Pace:
        """Returns the pace for the cluster's current size, and passes a changed pace on to `Liveness`."""
        nodes = self._nodes()
        pace = pace_of(nodes, previous=self._pace, large_nodes=self._large_nodes)
        if pace is not self._pace:
            self._pace = pace
            # Agents get this much more time to reconnect before their nodes count as down, because they
            # notice later that their master is gone.
            self._liveness.slack_ns = pace.slack_ms * NS_PER_MS
            self._liveness.frozen_slack_ns = pace.frozen_slack_ms * NS_PER_MS
            log.info(
                "the cluster's size sets the pace of agents", nodes=nodes, heartbeat_ms=pace.heartbeat_ms,
                ping_ms=pace.keepalive.ping_interval_ms, is_large=pace.is_large,
            )  # fmt: skip
        return pace

    def redirect_to_any_master(self, register: agent.Register) -> agent.MasterMessage | None:
        """Returns a refusal that makes a new agent pick a master at random, or None if it may stay.

        This spreads the connections of a large cluster over all masters.
        """
        if not register.may_choose_master:
            return None
        pace = self.pace()
        if not pace.is_large:
            return None
        why = "the cluster is large: register through any master"
        refused = agent.Refused(reason=why, masters=self._masters(), pace=pace.message())
        return agent.MasterMessage(refused=refused)

    def first_welcome(self, session: AgentSession, *, is_receipt_accepted: bool) -> agent.MasterMessage:
        """Returns the Welcome that accepts an agent.

        If the agent's receipt is accepted, `takes_receipt` tells it that it need not report its pods'
        statuses again.
        """
        message = self._welcome(session, tuple(self._masters()), self.pace())
        welcome = message.welcome
        welcome.master = self._master
        welcome.lease_ms = self._lease_ms
        # An agent of 0.7.0 needs this to let its spawner call Attend.
        welcome.attends = True
        welcome.takes_receipt = is_receipt_accepted
        return message

    def send_if_changed(self, session: AgentSession) -> None:
        """Sends a Welcome if the masters or the pace have changed.

        Without it, an agent that joined a cluster with one master would never learn of further masters.
        """
        masters = tuple(self._masters())
        pace = self.pace()
        # The session has the `masters` and the `pace` of its last Welcome.
        has_new_timeout = self._site_ping_timeout_ms() != session.site_ping_timeout_ms
        has_new_role = self._is_witness(session.node) != session.is_witness
        if masters != session.masters or pace is not session.pace or has_new_timeout or has_new_role:
            session.outbox.send(self._welcome(session, masters, pace))
        elif session.site_ping_timeout_ms:
            # The neighbor that has reported this node as silent may have disconnected since.
            self.set_keepalive(session)

    def _site_ping_timeout_ms(self) -> int:
        return site_ping_timeout_ms(self._lease_ms) if self._sites.are_several else 0

    def set_keepalive(self, session: AgentSession) -> None:
        """Sets the pings of a session's connection, from the content of the session's last Welcome."""
        # Another master relays the session.
        if session.origin is None:
            return
        keepalive = session.pace.keepalive_for(has_sites=session.site_ping_timeout_ms > 0)
        # If a neighbor does not reach the node either, the link between the sites is not the cause.
        is_patient = session.site_ping_timeout_ms > keepalive.timeout_ms
        if is_patient and not self._sites.is_reported_silent(session.node):
            session.origin.keepalive = keepalive._replace(timeout_ms=session.site_ping_timeout_ms)
        else:
            # None selects the server's default for pings.
            session.origin.keepalive = keepalive if session.pace.is_large else None

    def _welcome(self, session: AgentSession, masters: tuple[str, ...], pace: Pace) -> agent.MasterMessage:
        """Builds a Welcome, records its content in the session, and applies the pace to the connection."""
        session.masters = masters
        session.pace = pace
        session.site_ping_timeout_ms = self._site_ping_timeout_ms()
        self.set_keepalive(session)
        welcome = agent.Welcome(
            masters=masters,
            heartbeat_interval_ms=pace.heartbeat_ms,
            pace=pace.message(has_sites=session.site_ping_timeout_ms > 0),
        )
        welcome.site_ping_timeout_ms = session.site_ping_timeout_ms
        welcome.is_witness = session.is_witness = self._is_witness(session.node)
        return agent.MasterMessage(welcome=welcome)
