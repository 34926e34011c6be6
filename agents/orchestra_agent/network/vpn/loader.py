"""The agent's interface to the VPN's gateway, which is imported only if the node is, or may become, that."""

import asyncio
from functools import cached_property
from typing import TYPE_CHECKING

from orchestra.aio.supervisor import Supervisor
from orchestra.pb import agent_v1_pb2 as wire
from orchestra_agent.network.node_network import NodeNetwork
from orchestra_agent.node.data_dir import VPN_CONFIG_FILE, VPN_FOLDER
from orchestra_agent.settings import AgentSettings

if TYPE_CHECKING:
    from orchestra_agent.network.vpn.gateway import VpnGateway


class VpnLoader:
    """Passes the master's updates and queries on to a `VpnGateway`.

    `synced` is set once a master has sent all Services.
    """

    def __init__(
        self, settings: AgentSettings, network: NodeNetwork, supervisor: Supervisor, synced: asyncio.Event
    ) -> None:
        self._settings = settings
        self._network = network
        self._supervisor = supervisor
        self._synced = synced
        self._is_loaded = False

    def start(self) -> None:
        """Resumes with the configuration that is saved on disk, if there is one."""
        if (self._settings.data_dir / VPN_FOLDER / VPN_CONFIG_FILE).exists():
            self._gateway.restore()

    @property
    def has_config(self) -> bool:
        """Whether the node is the gateway, as far as it knows."""
        return self._is_loaded and self._gateway.has_config

    def handle(self, orders: wire.Orders) -> None:
        """Applies the VPN's configuration, if a batch of the master's updates has one."""
        for order in orders.orders:
            if order.object.HasField("vpn"):
                self._gateway.configure(None if order.removed else order.object.vpn)

    def network_changed(self) -> None:
        """Adjusts the gateway to the node's pod network, which may have changed."""
        if self._is_loaded:
            self._gateway.wake()

    async def state(self) -> bytes:
        """Returns the node's encoded GatewayState."""
        return (await self._gateway.state()).SerializeToString()

    @cached_property
    def _gateway(self) -> "VpnGateway":
        from orchestra_agent.network.vpn.gateway import VpnGateway

        gateway = VpnGateway(self._settings, self._network, self._synced)
        self._is_loaded = True
        self._supervisor.start("vpn", gateway.run)
        return gateway
