"""Turns a container's view of the node into Landlock's rules, on a node that was denied namespaces.

A rule allows a whole tree. So a directory with a private path below it is *split*: each of its other entries
gets a rule, and what appears there later stays denied.
"""

import os
from collections.abc import Collection, Iterable, Iterator
from dataclasses import replace
from itertools import permutations
from typing import TYPE_CHECKING, Final

from orchestra_agent.pod_model.spec.security import SecurityFailure
from orchestra_agent.runtime.contract import ContainerSpec, VolumeMount
from orchestra_agent.runtime.spawner.filesystem.node_rootfs import ETC_FILES
from orchestra_agent.runtime.spawner.filesystem.private_paths import is_within
from orchestra_agent.runtime.spawner.isolation import landlock
from orchestra_agent.runtime.spawner.linux.syscalls import landlock_version

if TYPE_CHECKING:
    from orchestra_agent.runtime.spawner.protocol.request_parts import LandlockRules, ViewSettings

# With namespaces, a container has these for itself. The node's have other programs' files and terminals.
_SHARED: Final = ("/tmp", "/run", "/dev")
_DEVICES: Final = ("/dev/null", "/dev/zero", "/dev/full", "/dev/random", "/dev/urandom", "/dev/tty")
# A volume with one of these directories may have the socket of a container engine in it.
_AROUND_ENGINES: Final = ("/", "/run", "/run/user", f"/run/user/{os.geteuid()}")
_KERNEL: Final = ("/proc", "/sys")
_NEVER_SPLIT_AHEAD: Final = ("/usr", "/etc", "/nix", *_KERNEL)
# Down to this depth, a directory in which the agent's user could start another cluster is split too.
_SPLIT_AHEAD_DEPTH: Final = 2


def check_landlock(denial: str) -> None:
    """Raises SecurityFailure if Landlock cannot confine a container. `denial` says why namespaces cannot."""
    if why := landlock.why_unusable(landlock_version(), os.uname().machine):
        raise SecurityFailure(
            f"this node cannot keep its user's files from the container, because {why}, and {denial}. To run "
            "it with access to all those files, start the node with --runtime=host"
        )


def with_landlock(spec: ContainerSpec, volumes: Collection[VolumeMount], own: Iterable[str]) -> ContainerSpec:
    """Adds the rules. `own` are further paths that the container may write to. It blocks.

    Raises: SecurityFailure.
    """
    assert spec.root.view is not None
    _refuse_nested_read_only(volumes)
    rules = _rules_of(spec.root.view)
    writable = [*own, *_DEVICES, *(spec.security.devices if spec.security else ())]
    read_only: list[str] = []
    for volume in volumes:
        (read_only if volume.read_only else writable).append(volume.source)
    rules["writable"] = list(map(os.path.realpath, writable))
    rules["read_only_volumes"] = list(map(os.path.realpath, read_only))
    return replace(spec, root=replace(spec.root, view={**spec.root.view, "landlock": rules}))


def _refuse_nested_read_only(volumes: Collection[VolumeMount]) -> None:
    """Rules only add rights, so none can protect a part of a writable volume.

    If the mountPaths are not nested, that part is writable through the other mount in Kubernetes too.
    """
    for inner, outer in permutations(volumes, 2):
        if not inner.read_only or outer.read_only or not is_within(inner.target, [outer.target]):
            continue
        is_copy = inner.kind in ("files", "secrets", "token")
        if not is_copy and is_within(os.path.realpath(inner.source), [os.path.realpath(outer.source)]):
            raise SecurityFailure(
                f"this node has no namespaces, so {inner.target} cannot be readOnly inside the writable "
                f"{outer.target}"
            )


def _rules_of(view: "ViewSettings") -> "LandlockRules":
    private = {*_SHARED, *filter(_is_reachable, view["private"])}
    listed: list[str] = []
    readable = [*_KERNEL, *_name_service_files()]
    for path in view["base"]:
        readable += _trees(path, private, listed, _SPLIT_AHEAD_DEPTH)
    for path in set(view["revealed"]).difference(("/", *_SHARED)):
        if not is_within(path, ["/dev"]):
            readable += _trees(path, private, listed, split_depth=0)
    return {
        "listed": listed,
        "readable": sorted(set(readable)),
        "read_only_volumes": (),
        "writable": (),
        "without_sockets": _AROUND_ENGINES,
    }


def _name_service_files() -> Iterator[str]:
    for path in map(os.path.realpath, ETC_FILES):
        # systemd-resolved replaces its files, and a rule belongs to an inode.
        folder = os.path.dirname(path)
        yield folder if folder == "/run/systemd/resolve" else path


def _is_reachable(path: str) -> bool:
    """Whether the agent's user can read this path, or could create it."""
    if os.path.exists(path):
        return os.access(path, os.R_OK) or os.access(path, os.X_OK)
    while not os.path.exists(path):
        path = os.path.dirname(path)
    return os.access(path, os.W_OK)


def _trees(path: str, private: Collection[str], listed: list[str], split_depth: int) -> Iterator[str]:
    """Yields the trees that make up a path without the private ones. Adds split directories to `listed`."""
    if os.path.islink(path):
        return
    prefix = f"{path.rstrip('/')}/"
    below = [each for each in private if each.startswith(prefix)]
    if not below:
        is_near_top = path.count("/") <= split_depth and not is_within(path, _NEVER_SPLIT_AHEAD)
        if not (is_near_top and os.path.isdir(path) and (path.count("/") == 1 or os.access(path, os.W_OK))):
            yield path
            return
        listed.append(path)
    if not os.path.isdir(path) or not os.access(path, os.R_OK):
        return
    for name in os.listdir(path):
        if prefix + name not in below:
            yield from _trees(prefix + name, below, listed, split_depth)
