"""The announcer as a part of netd, so that a node keeps its addresses while its agent is away."""

import asyncio
from typing import Final

from orchestra.aio.waiting import first_of, wait_until_set
from orchestra_agent.features.load_balancers.announcer import Announcer
from orchestra_agent.features.load_balancers.election import DEAD_MS
from orchestra_agent.features.load_balancers.settings import AnnouncerSettings
from orchestra_agent.network.netd.server import NetdServer

# Without its agent for this long, a node counts as lost, and its rules lead to pods that may be gone. It then
# leaves its addresses to other nodes, if there are any.
_AGENT_SILENCE_S_MAX: Final = 60.0
_CHECK_S: Final = 5.0
# A retired announcer goes on until its successor has heard which addresses the node holds.
_OVERLAP_S: Final = 3 * DEAD_MS / 1000


class AnnouncerPart:
    def __init__(self, netd: NetdServer) -> None:
        self._netd = netd
        # None while the node has no pod network.
        self._settings: AnnouncerSettings | None = None
        self._changed = asyncio.Event()
        agent = netd.posts("announcer")
        self._announcer = Announcer(
            netd.catalog,
            netd.node,
            lambda: self._settings.address if self._settings else "",
            agent.record,
            agent.alarm,
            self._is_healthy,
            netd.node_tag,
        )

    def set_settings(self, settings: AnnouncerSettings | None) -> None:
        self._settings = settings
        self._changed.set()

    def _is_abandoned(self, settings: AnnouncerSettings) -> bool:
        return settings.has_other_nodes and self._netd.agent_silence_s > _AGENT_SILENCE_S_MAX

    def _is_healthy(self) -> bool:
        settings = self._settings
        return settings is not None and settings.is_healthy and not self._is_abandoned(settings)

    async def run(self) -> None:
        while True:
            await self._changed.wait()
            self._changed.clear()
            if self._apply_settings():
                await first_of(self._announcer.run(), self._follow_settings())

    def _apply_settings(self) -> bool:
        """Returns whether the announcer is to run."""
        settings = self._settings
        if settings is not None:
            self._announcer.set_can_serve(settings.can_serve and not self._is_abandoned(settings))
            self._announcer.set_pool(settings.pool)
            self._announcer.set_other_sites(settings.other_sites)
        return settings is not None

    async def _follow_settings(self) -> None:
        while self._apply_settings():
            await wait_until_set(self._changed, _CHECK_S)
            self._changed.clear()

    async def retire(self) -> None:
        self._announcer.has_successor = True
        await asyncio.sleep(_OVERLAP_S)
        self.set_settings(None)
