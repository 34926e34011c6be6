"""What the kubelet's API needs from the rest of the agent."""

from typing import Protocol

from orchestra_agent.masters.session.master_session import MasterSession
from orchestra_agent.node.address import NodeAddress
from orchestra_agent.server.monitoring.metering import MeteredParts
from orchestra_agent.settings import AgentSettings


class NodeParts(MeteredParts, Protocol):
    address: NodeAddress
    session: MasterSession
    settings: AgentSettings
