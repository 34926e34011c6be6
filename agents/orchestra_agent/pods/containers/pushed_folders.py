"""Adapts a container whose image is a pushed folder to the node that it runs on.

On a node that cannot give containers Linux namespaces, nothing can be mounted at /app. Each run then gets its
own writable copy of the folder, and the paths in its command, environment variables and working directory
are rewritten to point to that copy.
"""

import os
import re
import shlex
import stat
from collections.abc import Sequence
from dataclasses import replace
from pathlib import Path
from typing import Final

from orchestra.aio.waiting import in_thread
from orchestra.images.oci import labels
from orchestra.objects.pods.isolation import NAMESPACES
from orchestra.pb import core
from orchestra_agent.node.program_platform import python_version
from orchestra_agent.node.tree_removal import remove_tree
from orchestra_agent.pod_model.spec.environment import EnvironmentFailure
from orchestra_agent.pods.containers.container_spec import StartContext
from orchestra_agent.runtime.contract import ContainerSpec, VolumeMount
from orchestra_agent.volumes.directory import PodDirectory
from orchestra_agent.volumes.mounts import mounts_of

_APP: Final = "/app"
# Matches a path below /app at the start of a word, or after `=`, a quote, a bracket or a list separator.
_BELOW_APP: Final = re.compile(r"""(?<![^\s=:,;'"(<>])/app(/[^\s:,;'"()<>]+)""")


async def adapt_to_node(
    spec: ContainerSpec, pod: core.Pod, container: core.Container, context: StartContext
) -> ContainerSpec:
    """Checks the node's Python version, and returns the spec with which the pushed folder runs on this node.

    Raises: EnvironmentFailure if the version does not fit, VolumeFailure, OSError.
    """
    image = context.images.image
    # A label of the container's image names the Python version for which its packages were installed.
    needed = image.config.labels.get(labels.PYTHON) if image else None
    if needed:
        installed = await in_thread(python_version)
        # "" means that the version of the node's python3 could not be determined.
        if installed not in ("", needed):
            raise EnvironmentFailure(
                f"the image's packages are for Python {needed}, and this node's python3 is now {installed}: "
                "restart its agent, and run `orchestra push` again"
            )
    # A node that gives containers Linux namespaces mounts the folder at /app.
    if context.isolation == NAMESPACES:
        return spec
    volumes = await in_thread(mounts_of, pod, container, context.directory, spec.environment)
    return await in_thread(with_own_copy, spec, context.directory, volumes)


def with_own_copy(
    spec: ContainerSpec, directory: PodDirectory, volumes: Sequence[VolumeMount]
) -> ContainerSpec:
    """Copies the image's /app for one run, and returns a spec that uses the copy. It does blocking I/O.

    A volume with a mountPath below /app becomes a symbolic link in the copy. Raises: OSError.
    """
    _, container, run = spec.container.split("/")
    # The copy goes into the directory that would otherwise hold this run's writable overlayfs layer.
    layer = directory.layer(container, int(run))
    # Remove the previous run's copy, and any copy that a failed attempt to start this run has left behind.
    for old in (directory.layer(container, int(run) - 1), layer):
        remove_tree(old)
    layer.mkdir(parents=True)
    app_copy = f"{layer.resolve()}{_APP}"
    # Without namespaces there is no overlayfs mount, so the image was unpacked into a single directory.
    unpacked_image = spec.root.layers[0]
    _copy_tree(unpacked_image + _APP, app_copy)
    for volume in sorted(volumes, key=lambda each: each.target):
        link = Path(_path_in_copy(os.path.normpath(volume.target), app_copy))
        # Skip a mountPath outside /app, and one whose parent is a symbolic link that leads out of the copy.
        if link.parent.resolve().is_relative_to(app_copy):
            link.parent.mkdir(parents=True, exist_ok=True)
            remove_tree(link)
            link.unlink(missing_ok=True)
            link.symlink_to(volume.source)
    working_directory = _path_in_copy(spec.working_directory, app_copy)
    if working_directory != spec.working_directory:
        os.makedirs(working_directory, exist_ok=True)
    environment = {
        name: _rewrite_paths(value, app_copy, app_copy) for name, value in spec.environment.items()
    }
    if paths := environment.get("PYTHONPATH"):
        environment["PYTHONPATH"] = ":".join(_path_in_copy(each, app_copy) for each in paths.split(":"))
    # The word after -c is a shell command line, in which the copy's path has to be quoted.
    argv = [
        _rewrite_paths(word, app_copy, shlex.quote(app_copy) if previous_word == "-c" else app_copy)
        for previous_word, word in zip(("", *spec.argv), spec.argv, strict=False)
    ]
    return replace(spec, argv=argv, environment=environment, working_directory=working_directory)


def _path_in_copy(path: str, app_copy: str) -> str:
    """Returns the location of `path` in the copy of /app. A path outside /app is returned unchanged."""
    return app_copy + path.removeprefix(_APP) if f"{path}/".startswith(f"{_APP}/") else path


def _rewrite_paths(text: str, app_copy: str, replacement: str) -> str:
    """Replaces /app by `replacement` in the paths that a text contains.

    A match that names no file or directory in the copy stays unchanged, because it may be the path of a URL.
    """
    if text.startswith(f"{_APP}/") and os.path.lexists(_path_in_copy(text, app_copy)):
        return replacement + text.removeprefix(_APP)
    return _BELOW_APP.sub(
        lambda match: replacement + match[1] if os.path.lexists(app_copy + match[1]) else match[0], text
    )


def _copy_tree(source: str, app_copy: str) -> None:
    """Copies a directory tree.

    It does not use hard links, through which a program that writes to its files would corrupt the image.
    """
    pending = [(source, app_copy)]
    while pending:
        source_dir, target_dir = pending.pop()
        os.mkdir(target_dir)
        os.chmod(target_dir, 0o755)
        for entry in list(os.scandir(source_dir)):
            path = f"{target_dir}/{entry.name}"
            if entry.is_symlink():
                os.symlink(_path_in_copy(os.readlink(entry.path), app_copy), path)
            elif entry.is_dir():
                pending.append((entry.path, path))
            elif entry.is_file():
                with open(entry.path, "rb") as reader, open(path, "wb") as writer:
                    while os.sendfile(writer.fileno(), reader.fileno(), None, 1 << 30):
                        pass
                os.chmod(path, stat.S_IMODE(entry.stat().st_mode) & 0o755)
