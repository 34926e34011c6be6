"""The hub's interface to whatever gives nodes their sites."""

from typing import TYPE_CHECKING

from orchestra.control.agents.nodes.registration import WriteSite, no_site
from orchestra.control.agents.session import AgentSession
from orchestra.pb import agent_v1_pb2 as agent

if TYPE_CHECKING:
    from orchestra.pb.mesh_v1_pb2 import Member


class SitePlacement:
    """Gives no node a site, so the cluster is one site. A subclass overrides that."""

    def start(self) -> None:
        """Subscribes to the informers."""

    def stop(self) -> None:
        """Unsubscribes."""

    async def place(self, session: AgentSession, register: agent.Register) -> WriteSite | str:
        """Returns a function that writes the site into the agent's Node, or the reason to refuse it."""
        return no_site

    def record_report(self, session: AgentSession, uplink: agent.Uplink) -> None:
        """Handles the uplink in a NodeReport."""

    def session_closed(self, session: AgentSession) -> None:
        """Releases what `place` has reserved."""

    def mesh_members(self) -> "list[Member]":
        return []
