"""Downloads HAProxy for `orchestra up`, if the machine has none.

It is downloaded only when the cluster gets its first route. It comes from Debian's archive, and is unpacked
into the user's cache. The agents keep looking for HAProxy, and find it there without a restart.
"""

import asyncio
import contextlib
import os
from collections.abc import Callable, Sized
from pathlib import Path
from typing import TYPE_CHECKING

from orchestra.aio.waiting import first_of, in_thread
from orchestra.base.errors import OrchestraError
from orchestra.base.system.host_programs import HAPROXY_LINK
from orchestra.base.system.portability import cpu_architecture
from orchestra.client.waiting.watches import watch_objects_until
from orchestra.features.ingress.model.haproxy_program import NoHAProxy, download_folder, find_haproxy
from orchestra.images.workspace import open_workspace
from orchestra.objects.kinds import EVENT, POD
from orchestra.objects.traffic.peers import PROXY_LABELS

if TYPE_CHECKING:
    from orchestra.client import Client
    from orchestra.hosts.debian.archive import DebianArchive

# An old version of HAProxy stays in the cache while a process runs it. Beyond this many versions, some are
# removed anyway.
_CACHED_VERSIONS_MAX = 16


class HAProxyProvider:
    """Provides HAProxy during one run of `orchestra up`. `say` prints a line for the user."""

    def __init__(self, say: Callable[[str], None], archive: "DebianArchive | None" = None) -> None:
        self._say = say
        self._archive = archive
        # The one attempt to find or download HAProxy, which all callers of `provide` share.
        self._providing: asyncio.Task[bool] | None = None

    async def provide(self) -> bool:
        """Returns whether the machine has HAProxy, after one attempt to download it. It warns only once."""
        self._providing = self._providing or asyncio.create_task(self._provide())
        return await asyncio.shield(self._providing)

    async def run(self, client: "Client") -> None:
        """Provides HAProxy once the cluster has a route, and then waits until it is cancelled.

        If the HAProxy in use is a downloaded one, it checks once whether Debian has a newer version.
        """
        if await self._lacks_system_haproxy():
            proxy_selector = ",".join(f"{key}={value}" for key, value in PROXY_LABELS.items())
            # This does not watch the routes themselves. When a node gets its first route, it creates a static
            # pod to run HAProxy, or reports in an Event that it cannot. Wait for either.
            await first_of(
                watch_objects_until(
                    client, EVENT, namespace="", enough=_has_any, seconds=None, fields="reason=ProxyFailed"
                ),
                watch_objects_until(
                    client, POD, namespace="kube-system", enough=_has_any, seconds=None, labels=proxy_selector
                ),
            )
            if await self.provide() and await self._lacks_system_haproxy():
                try:
                    await self._install()
                except OrchestraError as error:
                    self._say(f"warning: cannot look for security fixes of HAProxy: {error}")
        await asyncio.Event().wait()

    async def aclose(self) -> None:
        """Cancels a download that is in progress."""
        if self._providing and self._providing.cancel():
            await asyncio.wait([self._providing])

    async def _lacks_system_haproxy(self) -> bool:
        """Whether the machine has no HAProxy, or only the one that `up` has downloaded."""
        try:
            return (await in_thread(find_haproxy)).folder == download_folder()
        except NoHAProxy:
            return True

    async def _provide(self) -> bool:
        try:
            await in_thread(find_haproxy)
        except NoHAProxy as missing:
            self._say(f"a route needs a proxy: {missing.why}")
            try:
                await self._install()
                await in_thread(find_haproxy)
            except OrchestraError as error:
                why = (
                    f"the one in {download_folder()} does not run" if isinstance(error, NoHAProxy) else error
                )
                self._say(
                    f"warning: Ingresses and Gateways are not served, because HAProxy cannot be downloaded: "
                    f"{why}.\n  To fix that, {missing.remedy}. The cluster finds it without a restart."
                )
                return False
            self._say(f"HAProxy is in {download_folder()}")
        return True

    async def _install(self) -> None:
        """Unpacks the newest HAProxy into the cache, points HAPROXY_LINK at it, and removes unused ones."""
        from orchestra.features.ingress.hosts.debian import HAPROXY
        from orchestra.hosts.debian.archive import DebianArchive
        from orchestra.hosts.debian.programs import newest_program, unpack

        folder = Path(download_folder())
        try:
            with open_workspace(self._say) as workspace:
                # `packed.name` contains a hash of the content. So if a folder of that name exists, this
                # version is already unpacked.
                packed = await newest_program(
                    HAPROXY, cpu_architecture(), workspace, self._archive or DebianArchive()
                )
                if not (folder / packed.name).is_dir():
                    unpacked = workspace.new_path()
                    await in_thread(unpack, packed, unpacked)
                    workspace.add_to_cache(
                        unpacked, cached=folder / packed.name, count_max=_CACHED_VERSIONS_MAX
                    )
                    folder.chmod(0o755)
                link = workspace.new_path()
                link.symlink_to(packed.name)
                link.replace(folder / HAPROXY_LINK)
                for old in folder.glob(f"{HAPROXY.link}-*"):
                    if old.name != packed.name and not _is_in_use(old.name):
                        # Moving it into the temporary folder deletes it at the end of the `with` block.
                        old.rename(workspace.new_path())
        except OSError as error:
            raise OrchestraError(f"cannot write to {folder}: {error.strerror or error}") from error


def _has_any(objects: Sized) -> bool:
    return len(objects) > 0


def _is_in_use(name: str) -> bool:
    """Whether any process has a folder of this name in its command line."""
    for process in filter(str.isdecimal, os.listdir("/proc")):
        with contextlib.suppress(OSError):
            if f"/{name}/".encode() in Path("/proc", process, "cmdline").read_bytes():
                return True
    return False
