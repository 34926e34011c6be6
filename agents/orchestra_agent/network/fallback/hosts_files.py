"""Keeps the names of Services up to date in the /etc/hosts of running pods, as a replacement for cluster DNS.

Each name leads to the loopback address at which `LoopbackServices` proxies the Service.
"""

import asyncio
from collections.abc import Awaitable, Callable, Iterable
from typing import Final

from orchestra.base.log import get_logger
from orchestra.pb import core
from orchestra_agent.network.fallback.hosts import wants_service_names, with_service_names
from orchestra_agent.network.fallback.services import LoopbackServices
from orchestra_agent.runtime.contract import RuntimeFailure

log = get_logger("agent.proxy")

_FILE_BYTES_MAX: Final = 4 << 20
# The pause after writing all files. Changes during the pause are written together.
_BATCH_WAIT_S: Final = 0.1


class HostsFiles:
    """Rewrites the /etc/hosts of the node's pods whenever the names of Services change.

    `open_file` takes a pod's uid and a path inside the pod. It returns a file descriptor, or None if the
    container runtime has not generated that file for the pod. `domain` returns the cluster's DNS domain.
    """

    def __init__(
        self,
        services: LoopbackServices,
        pods: Callable[[], Iterable[core.Pod]],
        open_file: Callable[[str, str], Awaitable[int | None]],
        domain: Callable[[], str],
    ) -> None:
        self._services = services
        self._pods = pods
        self._open_file = open_file
        self._domain = domain

    async def run(self) -> None:
        """Writes the files of all pods after each change of the names, until it is cancelled."""
        while True:
            await self._services.names_changed.wait()
            self._services.names_changed.clear()
            if self._services.is_provisional:
                continue
            for pod in list(self._pods()):
                await self.write(pod)
            await asyncio.sleep(_BATCH_WAIT_S)

    async def write(self, pod: core.Pod) -> None:
        """Updates one pod's file. It writes in place, because containers would not see a replaced file."""
        meta = pod.metadata
        try:
            descriptor = await self._open_file(meta.uid, "/etc/hosts") if wants_service_names(pod) else None
            if descriptor is None:
                return
            with open(descriptor, "r+b") as file:  # noqa: ASYNC230 - the file is on a tmpfs
                before = file.read(_FILE_BYTES_MAX).decode("latin-1")
                after = with_service_names(before, self._services.names(), meta.namespace, self._domain())
                if after != before:
                    file.seek(0)
                    file.write(after.encode("latin-1", "replace"))
                    file.truncate()
        except (OSError, RuntimeFailure) as error:
            log.warning("cannot write a pod's /etc/hosts", pod=f"{meta.namespace}/{meta.name}", why=error)
