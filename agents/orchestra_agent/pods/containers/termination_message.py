"""A container's termination message: a file that the container can write, and that is read when it exits.

Normally the file is mounted at terminationMessagePath. But nothing can be mounted for a container without a
mount namespace. The environment variable TERMINATION_LOG has the file's path in both cases, so that one
manifest works on all nodes.
"""

import os
import stat
from dataclasses import replace
from pathlib import Path

from orchestra.pb import core
from orchestra_agent.pod_model.lifecycle import events
from orchestra_agent.runtime.contract import VolumeMount
from orchestra_agent.volumes.directory import PodDirectory

TERMINATION_LOG_VARIABLE = "TERMINATION_LOG"
_BYTES_MAX = 4096
# The subdirectory of a pod's directory that holds the termination messages.
_MESSAGES_FOLDER = "last-words"
_PATH_DEFAULT = "/dev/termination-log"


def message_file(directory: PodDirectory, container: str, run: int) -> Path:
    """Returns the path on the node of one run's termination message."""
    return directory.path / f"{_MESSAGES_FOLDER}/{container}/{run}"


def make_message_file(
    container: core.Container, directory: PodDirectory, run: int, *, can_mount: bool
) -> tuple[str, tuple[VolumeMount, ...]]:
    """Creates an empty file that any user may write, and deletes the files of earlier runs.

    Returns the path at which the container sees it, and its mount, or no mount unless `can_mount` is true.
    Raises: OSError.
    """
    file = str(message_file(directory, container.name, run))
    folder = os.path.dirname(file)
    try:
        os.makedirs(folder)
    except FileExistsError:
        for name in os.listdir(folder):
            os.unlink(f"{folder}/{name}")
    os.close(os.open(file, os.O_WRONLY | os.O_CREAT | os.O_CLOEXEC))
    os.chmod(file, 0o666)
    if not can_mount:
        return file, ()
    path = container.terminationMessagePath or _PATH_DEFAULT
    path = path if path.startswith("/") else f"/{path}"
    # `source` differs from `volume` only for a subPath mount. Here the file is the whole volume.
    return path, (VolumeMount(source=file, target=path, read_only=False, volume=file),)


def with_termination_message(
    exited: events.Exited, container: core.Container, directory: PodDirectory
) -> events.Exited:
    """Returns the event of a container's exit, with the termination message appended to its `message`.

    That is the file's text, or the end of the log under FallbackToLogsOnError.
    """
    text = _read(message_file(directory, exited.container, exited.run))
    if not text and exited.code and container.terminationMessagePolicy == "FallbackToLogsOnError":
        from orchestra_agent.pods.logs.reader import end_of_log

        text = end_of_log(directory.log(exited.container, exited.run))
    return replace(exited, message=": ".join(filter(None, (exited.message, text))))


def _read(file: Path) -> str:
    """Returns the last 4 KiB of the file, or "" if it is gone.

    Only a regular file is read, because a container without namespaces may have replaced it by a link or a
    pipe.
    """
    try:
        fd = os.open(file, os.O_RDONLY | os.O_NOFOLLOW | os.O_NONBLOCK | os.O_CLOEXEC)
    except OSError:
        return ""
    try:
        file_stat = os.fstat(fd)
        # Even reading an empty file updates its access time, which waits if the disk hangs.
        if not stat.S_ISREG(file_stat.st_mode) or not file_stat.st_size:
            return ""
        return os.pread(fd, _BYTES_MAX, max(0, file_stat.st_size - _BYTES_MAX)).decode(errors="replace")
    finally:
        os.close(fd)
