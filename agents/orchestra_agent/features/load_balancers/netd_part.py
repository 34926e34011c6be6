"""The announcer as a part of netd, so that a node keeps its addresses while its agent is away."""

import asyncio
from typing import Final

from orchestra.aio.waiting import first_of, wait_until_set
from orchestra_agent.features.load_balancers.announcer import Announcer
from orchestra_agent.features.load_balancers.election import DEAD_MS
from orchestra_agent.features.load_balancers.settings import AnnouncerSettings
from orchestra_agent.network.netd.server import NetdServer, Part

# Without its agent for this long, a node counts as lost, and its rules lead to pods that may be gone. It then
# offers its addresses to the other nodes until the next check, and takes back those that none has taken.
_AGENT_SILENCE_S_MAX: Final = 60.0
_CHECK_S: Final = 2.0
# A retired announcer goes on until its successor has heard which addresses the node holds.
_OVERLAP_S: Final = 3 * DEAD_MS / 1000


class AnnouncerPart(Part):
    def __init__(self, netd: NetdServer) -> None:
        self._netd = netd
        # None while the node has no pod network.
        self._settings: AnnouncerSettings | None = None
        self._changed = asyncio.Event()
        self._was_abandoned = False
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

    @property
    def _is_abandoned(self) -> bool:
        return self._netd.agent_silence_s > _AGENT_SILENCE_S_MAX

    def _is_healthy(self) -> bool:
        return self._settings is not None and self._settings.is_healthy and not self._is_abandoned

    async def run(self) -> None:
        while True:
            self._changed.clear()
            if self._settings is None:
                await self._changed.wait()
            else:
                await first_of(self._follow_settings(), self._announcer.run())

    async def _follow_settings(self) -> None:
        while (settings := self._settings) is not None:
            is_abandoned = self._is_abandoned
            is_offering = is_abandoned and not self._was_abandoned
            self._was_abandoned = is_abandoned
            self._announcer.set_can_serve(settings.can_serve and not is_offering)
            self._announcer.set_pool(settings.pool)
            self._announcer.set_other_sites(settings.other_sites)
            await wait_until_set(self._changed, _CHECK_S)
            self._changed.clear()

    async def retire(self) -> None:
        self._announcer.has_successor = True
        await asyncio.sleep(_OVERLAP_S)
        self.set_settings(None)
