"""Converts the mounts of Docker's socket, and `use_api_socket`.

The socket is a file in an emptyDir, which the pod annotation DOCKER_SOCKET asks the agent to serve. So a node
that does not know the annotation mounts an empty folder, and never the socket of its own Docker.
"""

import posixpath
import re
from typing import Final

from orchestra.features.compose.conversion.context import Context
from orchestra.features.compose.conversion.groups import Group, Member
from orchestra.features.compose.project import KeyPath
from orchestra.objects.pods.isolation import DOCKER_SOCKET, DOCKER_SOCKET_FILE

DEFAULT_PATH: Final = "/var/run/docker.sock"
_SOCKET: Final = re.compile(r"(.*/)?(docker(\.raw)?|podman)\.sock|//\./pipe/docker_engine")
# The folders that are mounted for the socket in them.
_FOLDER: Final = re.compile(r"/+(var/)?run(?P<podman>(/user/[0-9]+)?/podman)?")
# The images of programs that need more than the socket serves, each with the advice for its users.
_UNSUPPORTED_PROGRAMS: Final = (
    ("watchtower|ouroboros", "update images with `orchestra compose pull && orchestra compose up -d`"),
    (
        "portainer|dockge|yacht|dockhand|arcane|komodo|periphery|coolify|dokploy|nextcloud.*all-in-one",
        "manage containers with `orchestra compose` or `orchestra dashboard`",
    ),
    ("autoheal|deunhealth", "restart an unhealthy service with `orchestra compose restart`"),
    ("ofelia|chadburn|docker-volume-backup", "it can neither stop containers nor run commands in them"),
    ("acme-companion|nginx-proxy-companion", "it cannot reload the proxy"),
    (
        "nginx-proxy$|docker-gen",
        "it cannot read VIRTUAL_HOST, so give each application `x-orchestra: {host: app.example.org}`",
    ),
    ("sablier", "it cannot start containers"),
    ("runner|jenkins|woodpecker-agent", "it cannot build images or start containers"),
    ("cadvisor", "see `orchestra top pods` for the containers' usage"),
)


def socket_target(source: str, target: str) -> str | None:
    """Returns where a bind mount puts Docker's socket in the container, or None if it does not."""
    path = source.replace("\\", "/").rstrip("/")
    if _SOCKET.fullmatch(path):
        return target
    if folder := _FOLDER.fullmatch(path):
        return posixpath.join(target, "podman.sock" if folder["podman"] else "docker.sock")
    return None


def mount_socket(
    context: Context, group: Group, member: Member, target: str, path: KeyPath, *, read_only: bool
) -> None:
    """Gives a container the socket at `target`."""
    name = group.volume_names.allocate("Docker's socket", "docker-socket")
    if DOCKER_SOCKET not in group.template.metadata.annotations:
        group.template.metadata.annotations[DOCKER_SOCKET] = name
        group.template.spec.volumes.add(name=name).volumeSource.emptyDir.SetInParent()
    if all(each.mountPath != target for each in member.container.volumeMounts):
        member.container.volumeMounts.add(
            name=name, mountPath=target, subPath=DOCKER_SOCKET_FILE, readOnly=read_only or None
        )
    # Without the tag, which may be any word.
    image = re.sub(r"(:[^/]*)?(@.*)?$", "", member.service.get("image", ""))
    advice = next((text for pattern, text in _UNSUPPORTED_PROGRAMS if re.search(pattern, image)), "")
    if advice:
        context.warn(path, f"is read-only, and this program needs more: {advice}")
    else:
        context.info(path, "is read-only, and shows the Compose containers that you may read")
