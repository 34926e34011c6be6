"""Hides new private paths from running containers, and reports the pods from which they cannot be hidden."""

import asyncio
import contextlib
from collections.abc import Callable
from pathlib import Path
from typing import Final

from orchestra.aio.actor import Actor
from orchestra.aio.waiting import in_daemon_thread, wait_until_set
from orchestra.base.log import get_logger
from orchestra.base.system import private_paths
from orchestra.objects.pods.isolation import OLD_FILE_VIEW, is_confined
from orchestra.objects.pods.static_pods import is_ingress_proxy
from orchestra.objects.times import time_from_ns
from orchestra.pb import core
from orchestra_agent.node.folder_watch import FolderWatch
from orchestra_agent.pods.containers.private_paths import engine_sockets, find_private_paths
from orchestra_agent.runtime.contract import RecoveredState
from orchestra_agent.runtime.local import LocalRuntime
from orchestra_agent.runtime.spawner.filesystem.private_paths import mounted_sockets
from orchestra_agent.settings import AgentSettings

log = get_logger("agent")

# For paths that appear without a record, such as Docker's socket.
_POLL_SECONDS: Final = 2.0
# Other programs may change the folder of the records all the time.
_PAUSE_SECONDS: Final = 0.05
_NAMES_MAX: Final = 50


class NodeViews(Actor):
    """`node_changed` is called when the condition has changed."""

    def __init__(
        self,
        settings: AgentSettings,
        runtime: LocalRuntime,
        pods: Callable[[], list[core.Pod]],
        node_changed: Callable[[], None],
    ) -> None:
        self._settings = settings
        self._runtime = runtime
        self._pods = pods
        self._node_changed = node_changed
        # The pod of each running container that has the old view, as NAMESPACE/NAME.
        self._old: dict[str, str] = {}

    def adopt(self, recovered: RecoveredState) -> None:
        """Finds the containers that release 0.7.0 has started, and that see more than they would now."""
        if self._settings.runtime == "host":
            return
        pods = {pod.metadata.uid: pod for pod in self._pods()}
        for name, container in recovered.running.items():
            pod = pods.get(name.partition("/")[0])
            if pod is None or container.has_view or is_confined(pod) or is_ingress_proxy(pod):
                continue
            if not container.of_image or _mounts_engine_socket(pod):
                self._old[name] = f"{pod.metadata.namespace}/{pod.metadata.name}"

    def exited(self, container: str) -> None:
        if self._old.pop(container, None):
            self._node_changed()

    def conditions(self, now_ns: int) -> list[core.NodeCondition]:
        """Returns the condition, which exists only while it is true."""
        if not self._old:
            return []
        now = time_from_ns(now_ns)
        condition = core.NodeCondition(
            type=OLD_FILE_VIEW,
            status="True",
            reason="StartedByOlderRelease",
            message=", ".join(sorted(set(self._old.values()))[:_NAMES_MAX]),
            lastHeartbeatTime=now,
            lastTransitionTime=now,
        )
        return [condition]

    async def run(self) -> None:
        changed = asyncio.Event()
        with contextlib.ExitStack() as stack:
            try:
                stack.callback(FolderWatch(Path(private_paths.FOLDERS[0]), changed.set).close)
            except OSError as error:
                log.debug("new private paths are found only by polling", why=error)
            while True:
                changed.clear()
                if self._pods():
                    await self._runtime.hide(*await in_daemon_thread(self._find))
                await asyncio.sleep(_PAUSE_SECONDS)
                await wait_until_set(changed, _POLL_SECONDS)

    def _find(self) -> tuple[dict[str, int], dict[str, int]]:
        return find_private_paths(self._settings).stamps(), engine_sockets()


def _mounts_engine_socket(pod: core.Pod) -> bool:
    sources = [volume.volumeSource.hostPath.path for volume in pod.spec.volumes]
    host_paths = [(str(Path(source).resolve()), "/") for source in sources if source]
    return bool(host_paths and mounted_sockets(engine_sockets(), host_paths))
