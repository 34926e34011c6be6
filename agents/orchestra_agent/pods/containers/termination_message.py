"""A container's termination message: a file that it can write, which is read when it exits.

With namespaces the file is mounted at terminationMessagePath. The variable TERMINATION_LOG has its path with
and without namespaces, so that one manifest serves both.
"""

import os
import stat
from dataclasses import replace
from pathlib import Path

from orchestra.pb import core
from orchestra_agent.pod_model.lifecycle import events
from orchestra_agent.runtime.contract import VolumeMount
from orchestra_agent.volumes.directory import PodDirectory

VARIABLE = "TERMINATION_LOG"
_BYTES_MAX = 4096
_PATH_DEFAULT = "/dev/termination-log"


def message_file(directory: PodDirectory, container: str, run: int) -> Path:
    """The file on the node of one run."""
    return directory.path / f"last-words/{container}/{run}"


def make_message_file(
    container: core.Container, directory: PodDirectory, run: int, *, mounted: bool
) -> tuple[str, tuple[VolumeMount, ...]]:
    """Makes an empty file that any user may write. Returns its path in the container, and its mount.

    Deletes the files of earlier runs. Raises: OSError.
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
    if not mounted:
        return file, ()
    path = container.terminationMessagePath or _PATH_DEFAULT
    path = path if path.startswith("/") else f"/{path}"
    return path, (VolumeMount(file, path, False, file),)


def with_message(exit_: events.Exited, container: core.Container, directory: PodDirectory) -> events.Exited:
    """Adds the message from the container's file, or from the end of its log if the manifest says so."""
    text = _read(message_file(directory, exit_.container, exit_.run))
    if not text and exit_.code and container.terminationMessagePolicy == "FallbackToLogsOnError":
        from orchestra_agent.pods.logs.reader import end_of_log

        text = end_of_log(directory.log(exit_.container, exit_.run))
    return replace(exit_, message=": ".join(filter(None, (exit_.message, text))))


def _read(file: Path) -> str:
    """The last 4 KiB, or "" if the file is gone.

    Only a regular file is read: without isolation the container may have replaced it by a link or a pipe.
    """
    try:
        fd = os.open(file, os.O_RDONLY | os.O_NOFOLLOW | os.O_NONBLOCK | os.O_CLOEXEC)
    except OSError:
        return ""
    try:
        found = os.fstat(fd)
        if not stat.S_ISREG(found.st_mode):
            return ""
        return os.pread(fd, _BYTES_MAX, max(0, found.st_size - _BYTES_MAX)).decode(errors="replace")
    finally:
        os.close(fd)
