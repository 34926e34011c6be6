"""Opens and closes the sockets of the node's pods."""

import resource
from collections.abc import Callable
from typing import Final

from orchestra.aio.supervisor import Branch
from orchestra.objects.pods.isolation import DOCKER_SOCKET, DOCKER_SOCKET_FILE
from orchestra.pb import core
from orchestra_agent.features.compose.docker_socket.connections import CONNECTIONS_MAX, PodSocket
from orchestra_agent.features.compose.docker_socket.feeds import Master
from orchestra_agent.pods.context import WorkerContext
from orchestra_agent.runtime.local import LocalRuntime
from orchestra_agent.volumes.directory import PodDirectory

_NODE_CONNECTIONS_MAX: Final = 8 * CONNECTIONS_MAX
_OWNER_ONLY: Final = 0o700


class DockerSockets(Branch):
    """Has an actor for each pod's socket. `master` returns None while the agent has no session."""

    def __init__(
        self, context: WorkerContext, runtime: LocalRuntime, master: Callable[[], Master | None]
    ) -> None:
        super().__init__("docker-sockets")
        self._context = context
        self._runtime = runtime
        self._master = master
        # By the pod's uid.
        self._sockets: dict[str, PodSocket] = {}
        # Most of the agent's file descriptors stay free for its other work.
        self._connections_max = min(_NODE_CONNECTIONS_MAX, resource.getrlimit(resource.RLIMIT_NOFILE)[0] // 4)

    async def open(self, pod: core.Pod) -> None:
        """Serves a pod whose sandbox is open. Raises: RuntimeFailure, OSError."""
        name = pod.metadata.annotations[DOCKER_SOCKET]
        if not any(each.name == name and each.volumeSource.HasField("emptyDir") for each in pod.spec.volumes):
            self._context.record(
                pod, "Warning", "FieldIgnored", f"{DOCKER_SOCKET} must name an emptyDir volume"
            )
            return
        settings = self._context.settings
        folder = PodDirectory.of(settings.data_dir, pod).volume(name)
        if (folder / DOCKER_SOCKET_FILE).is_dir():
            # The containers' layers have a folder as its mount point too, where no file can be mounted.
            message = (
                "Docker's socket is an empty folder, because an older agent has started the pod: replace it"
            )
            self._context.record(pod, "Warning", "FieldIgnored", message)
            return
        # Every user in a container may connect, and no other user of the node.
        folder.parent.chmod(_OWNER_ONLY)
        uid = pod.metadata.uid
        listener = await self._runtime.pod_socket(uid, folder / DOCKER_SOCKET_FILE)
        if uid in self._sockets:
            listener.close()
            return
        self._sockets[uid] = PodSocket(listener, pod, settings.name, self._master, self._has_room)
        self.start_numbered(f"pod/{uid}", self._sockets[uid])

    def close(self, uid: str) -> None:
        """Stops serving a pod whose sandbox is closed."""
        if uid in self._sockets:
            self._sockets.pop(uid).ended.set()

    def _has_room(self) -> bool:
        return sum(len(each.connections) for each in self._sockets.values()) < self._connections_max
