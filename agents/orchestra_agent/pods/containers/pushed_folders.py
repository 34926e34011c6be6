"""Fits a pushed folder, which stands on the node's files, to its node.

Without namespaces nothing can be mounted at /app. Each run then gets a copy of the folder in place of a
writable layer, and its command, variables and working directory name that copy.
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
# A path below /app that is a word, follows `=`, or is part of a list.
_BELOW_APP: Final = re.compile(r"""(?<![^\s=:,;'"(<>])/app(/[^\s:,;'"()<>]+)""")


async def fitted(
    spec: ContainerSpec, pod: core.Pod, container: core.Container, context: StartContext
) -> ContainerSpec:
    """Returns the spec with which a pushed folder runs here.

    Raises: EnvironmentFailure, VolumeFailure, OSError.
    """
    image = context.images.image
    if (
        image
        and (needed := image.config.labels.get(labels.PYTHON))
        and (own := await in_thread(python_version)) not in ("", needed)
    ):
        raise EnvironmentFailure(
            f"the image's packages are for Python {needed}, and this node's python3 is now {own}: "
            "restart its agent, and run `orchestra push` again"
        )
    if context.isolation == NAMESPACES:
        return spec
    volumes = await in_thread(mounts_of, pod, container, context.directory, spec.environment)
    return await in_thread(with_own_copy, spec, context.directory, volumes)


def with_own_copy(
    spec: ContainerSpec, directory: PodDirectory, volumes: Sequence[VolumeMount]
) -> ContainerSpec:
    """Copies the image's /app for one run, and returns the spec that runs there. Blocks.

    A volume below /app becomes a link in the copy. Raises: OSError.
    """
    _, container, run = spec.container.split("/")
    layer = directory.layer(container, int(run))
    # A start that has failed leaves its copy behind.
    for old in (directory.layer(container, int(run) - 1), layer):
        remove_tree(old)
    layer.mkdir(parents=True)
    app = f"{layer.resolve()}{_APP}"
    _copy(spec.root.layers[0] + _APP, app)
    for volume in sorted(volumes, key=lambda each: each.target):
        link = Path(_moved_folder(os.path.normpath(volume.target), app))
        if link.parent.resolve().is_relative_to(app):
            link.parent.mkdir(parents=True, exist_ok=True)
            remove_tree(link)
            link.unlink(missing_ok=True)
            link.symlink_to(volume.source)
    working_directory = _moved_folder(spec.working_directory, app)
    if working_directory != spec.working_directory:
        os.makedirs(working_directory, exist_ok=True)
    environment = {name: _moved(value, app, app) for name, value in spec.environment.items()}
    if paths := environment.get("PYTHONPATH"):
        environment["PYTHONPATH"] = ":".join(_moved_folder(each, app) for each in paths.split(":"))
    # The word after -c is a line for a shell.
    argv = [
        _moved(word, app, shlex.quote(app) if before == "-c" else app)
        for before, word in zip(("", *spec.argv), spec.argv, strict=False)
    ]
    return replace(spec, argv=argv, environment=environment, working_directory=working_directory)


def _moved_folder(path: str, app: str) -> str:
    return app + path.removeprefix(_APP) if f"{path}/".startswith(f"{_APP}/") else path


def _moved(text: str, app: str, written: str) -> str:
    """Makes the paths in a text name the copy. One that names no file stays: it may be part of a URL."""
    if text.startswith(f"{_APP}/") and os.path.lexists(_moved_folder(text, app)):
        return written + text.removeprefix(_APP)
    return _BELOW_APP.sub(
        lambda found: written + found[1] if os.path.lexists(app + found[1]) else found[0], text
    )


def _copy(source: str, app: str) -> None:
    """Copies a tree. Hard links would let a program that writes to its files change the node's image."""
    waiting = [(source, app)]
    while waiting:
        origin, folder = waiting.pop()
        os.mkdir(folder)
        os.chmod(folder, 0o755)
        for entry in list(os.scandir(origin)):
            path = f"{folder}/{entry.name}"
            if entry.is_symlink():
                os.symlink(_moved_folder(os.readlink(entry.path), app), path)
            elif entry.is_dir():
                waiting.append((entry.path, path))
            elif entry.is_file():
                with open(entry.path, "rb") as read, open(path, "wb") as written:
                    while os.sendfile(written.fileno(), read.fileno(), None, 1 << 30):
                        pass
                os.chmod(path, stat.S_IMODE(entry.stat().st_mode) & 0o755)
