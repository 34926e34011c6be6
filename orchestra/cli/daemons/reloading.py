"""Reads the configuration of a master or an agent: at its start, and again at each SIGHUP."""

import asyncio
import contextlib
import copy
from collections.abc import AsyncIterator, Callable, Iterable
from typing import Any, Generic, TypeVar

from orchestra.aio.hangups import listen_for_hangups
from orchestra.aio.supervisor import Supervisor
from orchestra.base import log as logging
from orchestra.base.errors import OrchestraError
from orchestra.base.live_settings import LiveSettings
from orchestra.cli.daemons.flag_sources import FlagSources, Merged

T = TypeVar("T")
log = logging.get_logger("config")


class Configuration(Generic[T]):
    """Holds the flags in force and the settings that are made of them. It also sets the log's level.

    A reload takes only the flags in `reloadable`, which the followers of `live` can apply. Wrong flags raise
    OrchestraError at the start.
    """

    def __init__(
        self, sources: FlagSources, settings_of: Callable[[Any, set[str]], T], reloadable: Iterable[str]
    ) -> None:
        self._sources = sources
        self._settings_of = settings_of
        self._reloadable = {"v", *reloadable}
        self._in_force = sources.read()
        logging.configure(self.options.v + 1)
        for warning in sources.warnings:
            log.warning(warning)
        self.live = LiveSettings(self._settings(self._in_force))

    @property
    def options(self) -> Any:
        """The flags in force."""
        return self._in_force.options

    def _settings(self, merged: Merged) -> T:
        with merged.explaining():
            # A copy, because a join string fills in other options.
            return self._settings_of(copy.copy(merged.options), set(merged.origins))

    async def reload(self) -> None:
        """Takes what can change from the file, or nothing if the next start would refuse the file."""
        path = self._sources.path
        before = self._in_force
        try:
            wanted = await asyncio.to_thread(self._sources.read)
            await asyncio.to_thread(self._settings, wanted)
            after = before.taking(self._reloadable, wanted)
            settings = await asyncio.to_thread(self._settings, after)
        except OrchestraError as error:
            log.error("the configuration is wrong: keeping the settings in force", why=error)
            return
        self._in_force = after
        logging.configure(self.options.v + 1)
        self.live.set(settings)
        if waiting := self._differences(after, wanted):
            log.warning("these changes need a restart", keys=waiting)
        if wanted.overridden:
            log.warning("flags or variables override these keys", keys=",".join(wanted.overridden))
        log.info("reloaded", file=path, changed=self._differences(before, after) or "nothing")

    def _differences(self, one: Merged, other: Merged) -> str:
        return ",".join(name for name in self._sources.flags if one.value(name) != other.value(name))

    @contextlib.asynccontextmanager
    async def reloading(self) -> AsyncIterator[None]:
        """Reloads at each SIGHUP during the block. Without a file the signal keeps its usual meaning."""
        async with Supervisor("config") as supervisor:
            if self._sources.path:
                asked = listen_for_hangups()
                supervisor.start("reload", lambda: self._reload_when(asked))
            yield

    async def _reload_when(self, asked: asyncio.Event) -> None:
        while True:
            await asked.wait()
            asked.clear()
            await self.reload()
