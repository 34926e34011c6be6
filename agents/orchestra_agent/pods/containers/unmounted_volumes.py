"""Checks the volume mounts of a container on a node that was denied namespaces, and so cannot mount them.

At a mountPath, the program then finds the machine's own files instead of its volume.
"""

import os
import stat
from collections.abc import Iterator

from orchestra.pb import core
from orchestra_agent.runtime.contract import ContainerSpec, VolumeMount
from orchestra_agent.volumes.directory import PodDirectory
from orchestra_agent.volumes.failures import VolumeFailure
from orchestra_agent.volumes.mounts import mounts_of


def unmounted_volumes(
    pod: core.Pod, container: core.Container, spec: ContainerSpec, directory: PodDirectory
) -> list[VolumeMount]:
    """Returns the mounts whose volumes are not at their mountPaths. Raises: VolumeFailure, OSError."""
    mounts = mounts_of(pod, container, directory, spec.environment)
    if spec.root.layers:
        # A pushed folder's copy of /app has links to these volumes.
        mounts = [mount for mount in mounts if not f"{mount.target}/".startswith("/app/")]
    return [mount for mount in mounts if os.path.realpath(mount.source) != os.path.realpath(mount.target)]


def refuse_endangered_files(mounts: list[VolumeMount], why_no_namespaces: str) -> None:
    """Raises VolumeFailure if a program could take the user's files for an emptyDir's, which it may clear."""
    for mount in mounts:
        is_scratch = mount.kind in ("disk", "memory") and not mount.read_only
        if is_scratch and any(os.access(path, os.W_OK) for path in _occupied_paths(mount.target)):
            raise VolumeFailure(
                f"this node cannot mount a volume at {mount.target}, so the program would change the "
                f"machine's own files there. Choose an unused mountPath, or accept that with --runtime=host. "
                f"The cause is that {why_no_namespaces}"
            )


def _occupied_paths(target: str) -> Iterator[str]:
    """Yields a file, or a directory that is not empty with its entries. One like /tmp does not count."""
    if os.path.isfile(target):
        yield target
    elif os.path.isdir(target) and os.access(target, os.R_OK) and not os.stat(target).st_mode & stat.S_ISVTX:
        names = os.listdir(target)
        if names:
            yield target
            yield from (os.path.join(target, name) for name in names)
