"""Finds the names of the devices in this node's CDI specs, by which the scheduler places pods that name one.

Every agent runs this, so the parser of specs is imported only on a node that has any.
"""

import asyncio
import os
from collections.abc import Callable, Sequence
from typing import Final

from orchestra.base.log import get_logger
from orchestra.objects.pods.isolation import CDI_DEVICES_MAX
from orchestra_agent.plugins.contract import SPEC_FOLDERS

log = get_logger("agent.plugins")

_POLL_SECONDS: Final = 3.0
# By convention, DRA drivers and device plugins use such a vendor for the devices that they hand out
# themselves. Those come and go with pods.
_PLUGIN_VENDOR_PREFIX: Final = "k8s."


class CdiDevices:
    """Keeps `names` current. `changed` is called when they have changed."""

    def __init__(self, changed: Callable[[], None], folders: Sequence[str] = SPEC_FOLDERS) -> None:
        self._changed = changed
        self._folders = folders
        # The first registration has the names, so that a restart of the agent does not hide the devices.
        self.names = self._read()

    def _has_folder(self) -> bool:
        return any(map(os.path.isdir, self._folders))

    def _read(self) -> list[str]:
        if not self._has_folder():
            return []
        from orchestra_agent.plugins.cdi.folders import read_spec_files

        try:
            files = read_spec_files(self._folders)
        except OSError as error:
            log.debug("cannot read the CDI specs", why=error)
            return []
        names = {name for file in files if file.spec is not None for name in file.spec.devices}
        return sorted(name for name in names if not name.startswith(_PLUGIN_VENDOR_PREFIX))[:CDI_DEVICES_MAX]

    async def run(self) -> None:
        """Notices that specs have been written or removed, until it is cancelled."""
        while True:
            await asyncio.sleep(_POLL_SECONDS)
            names = await asyncio.to_thread(self._read) if self._has_folder() else []
            if names != self.names:
                self.names = names
                self._changed()
