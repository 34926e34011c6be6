"""The userspace proxy as a part of netd."""

import asyncio

from orchestra_agent.network.netd.server import Part
from orchestra_agent.network.userspace_proxy.server import ProxyServer


class ProxyPart(ProxyServer, Part):
    is_essential = True

    async def run(self) -> None:
        try:
            await asyncio.Future()
        finally:
            await self.close()

    async def on_agent_exit(self) -> None:
        # Only the next agent can wake a Service, and only its netd will learn of the pod.
        await self.stop_holding()
