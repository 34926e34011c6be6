"""The user namespace in which an ordinary user is root, and has the ids of /etc/subuid as further users.

The whole agent enters it, so that the spawner, the puller and the copier work with files of every owner as
they do for root. The map is that of rootless podman. Source: user_namespaces(7), newuidmap(1).
"""

import os
import subprocess
from pathlib import Path
from typing import Final

from orchestra.base.errors import OrchestraError
from orchestra.base.system import rootless
from orchestra_agent.images.layout import Layout
from orchestra_agent.node.user_ids import own
from orchestra_agent.runtime.launcher import SpawnerFiles
from orchestra_agent.runtime.spawner.isolation import namespaces
from orchestra_agent.runtime.spawner.linux import process_tags, syscalls

_MAPS: Final = ("uid_map", "gid_map")


class UserNamespaceUnavailable(OrchestraError):
    """The machine does not allow what an ordinary user's agent has tried. The message says why."""


def open_spawner_namespace(data_dir: Path) -> int | None:
    """Opens the user namespace of a living spawner, which its agent has to share. None if there is none.

    Raises: Unavailable if that spawner has only one id, or if the node has to stay with one.
    """
    if Layout(data_dir / "images").has_unmarked_images:
        # With more ids the node would have to pull them again, and their users could not write their volumes.
        raise UserNamespaceUnavailable(
            rootless.why_no_ids()
            or f"the agent's images {rootless.PREDATE_IDS_MESSAGE}: stop their pods, run "
            "`orchestra image prune`, and start the agent again"
        )
    files = SpawnerFiles(data_dir)
    if not files.tag.exists() and not files.tag_copy.exists():
        return None
    for pid in sorted(process_tags.spawners(files.node_tag())):
        try:
            namespace = os.open(f"/proc/{pid}/ns/user", os.O_RDONLY)
            lines = Path(f"/proc/{pid}/uid_map").read_text().splitlines()
        except OSError:
            # It has just ended.
            continue
        if len(lines) > 1 and not is_current(namespace):
            return namespace
        os.close(namespace)
        raise UserNamespaceUnavailable(
            rootless.why_no_ids()
            or f"the agent's pods {rootless.PREDATE_IDS_MESSAGE}: run it once with --stop-pods"
        )
    return None


def is_current(namespace: int) -> bool:
    """Returns whether this process is in a user namespace."""
    return os.path.samestat(os.fstat(namespace), os.stat("/proc/self/ns/user"))


def create() -> int:
    """Makes a namespace in which containers can run, and opens it. Raises: Unavailable.

    A child process tries everything first, because nothing leads back out of a user namespace.
    """
    if why := rootless.why_no_ids():
        raise UserNamespaceUnavailable(why)
    (answers, answer), (mapped, say_mapped) = os.pipe(), os.pipe()
    if not (pid := os.fork()):
        try:
            os.close(say_mapped)
            _try_out(answer, mapped)
        finally:
            os._exit(0)
    os.close(answer)
    os.close(mapped)
    try:
        _expect(answers)
        _map(pid)
        os.write(say_mapped, b"+")
        _expect(answers)
        return os.open(f"/proc/{pid}/ns/user", os.O_RDONLY)
    except (UserNamespaceUnavailable, OSError) as error:
        raise UserNamespaceUnavailable(rootless.why_no_namespaces() or str(error)) from None
    finally:
        os.close(answers)
        os.close(say_mapped)
        os.waitpid(pid, 0)


def _try_out(answer: int, mapped: int) -> None:
    """Runs in the child. It answers `+` or an error, before it has its ids and afterwards."""
    try:
        syscalls.unshare(syscalls.CLONE_NEWUSER)
    except OSError as error:
        os.write(answer, str(error.strerror).encode())
        return
    os.write(answer, b"+")
    if os.read(mapped, 1):
        os.write(answer, namespaces.why_unavailable().encode() or b"+")
        os.read(mapped, 1)


def _expect(answers: int) -> None:
    if (said := os.read(answers, 512).decode(errors="replace")) != "+":
        raise UserNamespaceUnavailable(f"this user cannot make namespaces here ({said or 'unknown'})")


def _map(pid: int) -> None:
    firsts = (os.getuid(), os.getgid())
    for name, first, ranges in zip(
        ("newuidmap", "newgidmap"), firsts, rootless.subordinate_id_ranges(), strict=True
    ):
        words = [rootless.find_program(name), pid, 0, first, 1]
        inside = 1
        for each in ranges:
            words += [inside, *each]
            inside += each.size
        done = subprocess.run(
            list(map(str, words)),
            stdin=subprocess.DEVNULL,
            capture_output=True,
            errors="replace",
            check=False,
        )
        if done.returncode:
            raise UserNamespaceUnavailable(
                done.stderr.strip()[:300] or f"{name} has exited with {done.returncode}"
            )


def enter(namespace: int) -> None:
    """Makes this process root of a namespace, for good. It must have one thread. Raises: OSError."""
    user = os.geteuid()
    # Afterwards the user database would name root's.
    os.environ.setdefault("HOME", os.path.expanduser("~"))
    syscalls.setns(namespace, syscalls.CLONE_NEWUSER)
    maps = [Path("/proc/self", name).read_text().split() for name in _MAPS]
    own.user, own.maps = user, "\n".join(map(" ".join, maps))
    own.count = min(sum(map(int, words[2::3])) for words in maps)


def enter_for(data_dir: Path) -> None:
    """Enters the namespace that owns an agent's files, if the user is an ordinary one and can have it."""
    if not os.geteuid():
        return
    try:
        with open(open_spawner_namespace(data_dir) or create(), "rb", buffering=0) as namespace:
            enter(namespace.fileno())
    except (UserNamespaceUnavailable, OSError) as error:
        own.why_not = str(error)
