"""Reads the configuration of `orchestra master` or `orchestra agent` at the start, and again at each SIGHUP.

It converts the merged flags to the daemon's settings, and publishes them in a LiveSettings, whose subscribers
see each change.
"""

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
from orchestra.base.system import private_paths
from orchestra.cli.daemons.flag_sources import FlagSources, MergedFlags

T = TypeVar("T")
log = logging.get_logger("config")


class DaemonConfiguration(Generic[T]):
    """Holds the effective flags, and in `live` the settings made from them. It also sets the log level.

    `settings_of` converts the flags' values, and the names of those that are set, to settings. A reload
    changes only the flags in `reloadable`; the others need a restart. Invalid flags raise OrchestraError at
    the start.
    """

    def __init__(
        self, sources: FlagSources, settings_of: Callable[[Any, set[str]], T], reloadable: Iterable[str]
    ) -> None:
        self._sources = sources
        self._settings_of = settings_of
        # "v" is the flag -v, the log level.
        self._reloadable = {"v", *reloadable}
        self._effective = sources.read()
        # A daemon logs info even with -v 0.
        logging.configure(self.options.v + 1)
        for warning in sources.warnings:
            log.warning(warning)
        if sources.path:
            # The file may have a join string or passwords.
            private_paths.record(sources.path)
        self.live = LiveSettings(
            self._settings(self._effective),
            lambda: self._effective.shown(sources.flags.values()),
            lambda: self._effective.portable(sources.flags.values()),
        )

    @property
    def options(self) -> Any:
        """The effective flags, with an attribute for each."""
        return self._effective.options

    def _settings(self, merged: MergedFlags) -> T:
        with merged.annotating_errors():
            # A copy, because `settings_of` may modify the options, for example to fill in defaults.
            return self._settings_of(copy.copy(merged.options), set(merged.origins))

    async def reload(self) -> None:
        """Rereads the configuration file, and applies its reloadable flags unless any flag is invalid."""
        path = self._sources.path
        before = self._effective
        try:
            wanted = await asyncio.to_thread(self._sources.read)
            # Validate the whole file, including the flags that only a restart applies.
            await asyncio.to_thread(self._settings, wanted)
            after = before.with_values_from(names=self._reloadable, other=wanted)
            settings = await asyncio.to_thread(self._settings, after)
        except OrchestraError as error:
            log.error("the configuration is wrong: keeping the settings in force", why=error)
            return
        self._effective = after
        logging.set_verbosity(self.options.v + 1)
        self.live.set(settings)
        if unapplied := self._differences(after, wanted):
            log.warning("these changes need a restart", keys=unapplied)
        if wanted.overridden:
            log.warning("flags or variables override these keys", keys=",".join(wanted.overridden))
        log.info("reloaded", file=path, changed=self._differences(before, after) or "nothing")

    def _differences(self, one: MergedFlags, other: MergedFlags) -> str:
        return ",".join(name for name in self._sources.flags if one.value(name) != other.value(name))

    @contextlib.asynccontextmanager
    async def reloading(self) -> AsyncIterator[Supervisor]:
        """Reloads at each SIGHUP during the block. Without a configuration file, SIGHUP is not handled."""
        async with Supervisor("config") as supervisor:
            if self._sources.path:
                hangup = listen_for_hangups()
                supervisor.start("reload", lambda: self._reload_at_each(hangup))
            yield supervisor

    async def _reload_at_each(self, hangup: asyncio.Event) -> None:
        while True:
            await hangup.wait()
            hangup.clear()
            await self.reload()
