"""Sends the gateway of the VPN for laptops and phones its clients, and what each of them may reach.

This module handles the configuration only as bytes. `gateway_config.py` computes it, and is imported once the
cluster has a VPN.

The configuration is not part of a session's initial snapshot. An agent keeps the one that it has, also across
sessions, until it is sent another one or a removal. So a new leader can take its time to compute it.
"""

from collections.abc import Mapping
from ipaddress import IPv4Network
from typing import TYPE_CHECKING, Final

from orchestra.aio.loading import import_in_thread
from orchestra.control.agents.hub import AgentHub
from orchestra.control.agents.session import AgentSession
from orchestra.pb import agent_v1_pb2 as agent
from orchestra.security.access.keyring.store_layout import VPN_GATEWAY_ID

if TYPE_CHECKING:
    from orchestra.security.access.authn.credential_cache import CredentialCache
    from orchestra.security.access.authz.authorizer import CachingAuthorizer

# The key of the update in an agent's outbox.
_KEY: Final = "vpn"


class VpnFeed:
    """Keeps the gateway's agent up to date, and tells a former gateway to stop."""

    def __init__(self, hub: AgentHub) -> None:
        self._sessions = hub.sessions
        # Takes the gateway's node and the clients' range for NetworkPolicies, or None without clients.
        self._set_sources = hub.policies.set_vpn
        hub.before_snapshot.append(self.update_agent)
        # The encoded GatewayConfig of each of `nodes`. It is None until this leader has read the store.
        self._current: Mapping[str, bytes] | None = None

    def nodes(self) -> list[str]:
        """Returns the nodes of the gateway and its relay, while there are clients."""
        return list(self._current or ())

    async def run(self, credentials: "CredentialCache", authorizer: "CachingAuthorizer") -> None:
        """Follows the VPN's clients and the roles of their owners, until it is cancelled."""
        # This cannot wait: an agent that gets its policies without the clients cuts their open connections.
        self._update_sources(credentials)
        await credentials.wait_until_current()
        while VPN_GATEWAY_ID not in credentials.by_id:
            self.publish({})
            await credentials.wait_for_change(credentials.revision)
        await import_in_thread("orchestra.features.vpn.control.gateway_config")
        from orchestra.features.vpn.control.gateway_config import ConfigWatcher

        def publish(configs: Mapping[str, bytes]) -> None:
            self._update_sources(credentials)
            self.publish(configs)

        await ConfigWatcher(credentials, authorizer, publish).run()

    def _update_sources(self, credentials: "CredentialCache") -> None:
        stored = credentials.by_id.get(VPN_GATEWAY_ID)
        if stored is None or not any(each.type == each.VPN_CLIENT for each in credentials.by_id.values()):
            self._set_sources(None)
            return
        from orchestra.pb.vpn_v1_pb2 import Gateway

        gateway = Gateway.FromString(stored.vpn)
        self._set_sources((gateway.node, IPv4Network(gateway.cidr)))

    def publish(self, configs: Mapping[str, bytes]) -> None:
        """Sets the encoded GatewayConfigs by node, and sends them if they have changed."""
        if configs != self._current:
            self._current = configs
            for session in self._sessions:
                self.update_agent(session)

    def update_agent(self, session: AgentSession) -> None:
        """Queues the configuration of the session's node, or else a removal if its agent has one."""
        if self._current is None:
            return
        config = self._current.get(session.node, b"")
        if config or session.has_vpn_config:
            session.has_vpn_config = bool(config)
            order = agent.Order(object=agent.OrderedObject(vpn=config), removed=not config)
            session.outbox.push(_KEY, agent.Orders(orders=[order]).SerializeToString())
