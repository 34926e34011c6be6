"""Creates and enters the user namespace of an agent that runs as an ordinary user.

In that namespace the user is root, and the subordinate ids from /etc/subuid and /etc/subgid are the other
users and groups, as with rootless podman. The whole agent enters it, so that its child processes can access
files that belong to any of these ids. The spawner outlives the agent, so a restarted agent has to enter the
namespace that its spawner is in.

Source: user_namespaces(7), newuidmap(1).
"""

import os
import subprocess
from pathlib import Path
from typing import Final

from orchestra.base.errors import OrchestraError
from orchestra.base.system import rootless
from orchestra_agent.images.layout import ImageStoreLayout
from orchestra_agent.node.user_ids import agent_namespace, record_namespace
from orchestra_agent.runtime.launcher import SpawnerFiles
from orchestra_agent.runtime.spawner.isolation import namespaces
from orchestra_agent.runtime.spawner.linux import process_tags, syscalls

# The message for success on the pipes between `create` and its child. Any other message is an error.
_OK: Final = b"+"


class UserNamespaceUnavailable(OrchestraError):
    """The agent cannot have a user namespace with subordinate ids. The message gives the reason to users."""


def open_spawner_namespace(data_dir: Path) -> int | None:
    """Returns a file descriptor of the user namespace of the agent's running spawner, or None if none runs.

    Raises: UserNamespaceUnavailable if the agent must not use subordinate ids, because its spawner was
    started, or its images were unpacked, before it had such ids.
    """
    if ImageStoreLayout(data_dir / "images").has_images_without_id_maps:
        # This user owns all files of these images. To use subordinate ids, the agent would have to pull them
        # again. The containers would then run under new uids, and could no longer write to their volumes.
        raise UserNamespaceUnavailable(
            rootless.why_no_ids()
            or f"the agent's images {rootless.PREDATE_IDS_MESSAGE}: stop their pods, run "
            "`orchestra image prune`, and start the agent again"
        )
    # The agent's first start writes the node's tag. If neither of its files exists, no spawner has run.
    files = SpawnerFiles(data_dir)
    if not files.tag.exists() and not files.tag_copy.exists():
        return None
    for pid in sorted(process_tags.spawners(files.node_tag())):
        try:
            namespace = os.open(f"/proc/{pid}/ns/user", os.O_RDONLY)
            uid_map = Path(f"/proc/{pid}/uid_map").read_text().splitlines()
        except OSError:
            # The process has just exited.
            continue
        # The spawner has no subordinate ids if its map has only one line. Nor does it if it shares the
        # namespace of this process, which is still the original one because `enter` has not been called yet.
        if len(uid_map) > 1 and not is_current(namespace):
            return namespace
        os.close(namespace)
        raise UserNamespaceUnavailable(
            rootless.why_no_ids()
            or f"the agent's pods {rootless.PREDATE_IDS_MESSAGE}: run it once with --stop-pods"
        )
    return None


def is_current(namespace: int) -> bool:
    """Returns whether this process is in the user namespace that has this file descriptor."""
    return os.path.samestat(os.fstat(namespace), os.stat("/proc/self/ns/user"))


def create() -> int:
    """Creates a user namespace in which containers can run, and returns its file descriptor.

    A child process creates and tests the namespace, because a process can never leave a user namespace that
    turns out not to work. Raises: UserNamespaceUnavailable.
    """
    if why := rootless.why_no_ids():
        raise UserNamespaceUnavailable(why)
    from_child, to_parent = os.pipe()
    from_parent, to_child = os.pipe()
    pid = os.fork()
    if pid == 0:
        try:
            os.close(to_child)
            _run_child(to_parent, from_parent)
        finally:
            os._exit(0)
    os.close(to_parent)
    os.close(from_parent)
    try:
        _expect_ok(from_child)
        _write_id_maps(pid)
        os.write(to_child, _OK)
        _expect_ok(from_child)
        return os.open(f"/proc/{pid}/ns/user", os.O_RDONLY)
    except (UserNamespaceUnavailable, OSError) as error:
        raise UserNamespaceUnavailable(str(error)) from None
    finally:
        os.close(from_child)
        os.close(to_child)
        os.waitpid(pid, 0)


def _run_child(to_parent: int, from_parent: int) -> None:
    """Creates the namespace, waits for its id maps, and tests it.

    It reports _OK or an error to the parent after the creation, and again after the test.
    """
    try:
        syscalls.unshare(syscalls.CLONE_NEWUSER)
    except OSError as error:
        os.write(to_parent, str(error.strerror).encode())
        return
    os.write(to_parent, _OK)
    if os.read(from_parent, 1):
        # This tests whether the other namespaces that containers need can be created.
        os.write(to_parent, namespaces.why_unavailable().encode() or _OK)
        # Stay alive until the parent has opened the namespace and closes the pipe.
        os.read(from_parent, 1)


def _expect_ok(from_child: int) -> None:
    if (message := os.read(from_child, 512)) != _OK:
        reason = message.decode(errors="replace") or "unknown"
        raise UserNamespaceUnavailable(f"this user cannot make namespaces here ({reason})")


def _write_id_maps(pid: int) -> None:
    """Maps the id 0 in a process's namespace to this user, and the ids from 1 on to the subordinate ids."""
    own_ids = (os.getuid(), os.getgid())
    for program, own_id, id_ranges in zip(
        ("newuidmap", "newgidmap"), own_ids, rootless.subordinate_id_ranges(), strict=True
    ):
        # Each mapping is three arguments: the first id inside, the first id outside, and the number of ids.
        argv = [rootless.find_program(program), pid, 0, own_id, 1]
        next_inside_id = 1
        for id_range in id_ranges:
            argv += [next_inside_id, *id_range]
            next_inside_id += id_range.size
        result = subprocess.run(
            list(map(str, argv)),
            stdin=subprocess.DEVNULL,
            capture_output=True,
            errors="replace",
            check=False,
        )
        if result.returncode:
            raise UserNamespaceUnavailable(
                result.stderr.strip()[:300] or f"{program} has exited with {result.returncode}"
            )


def enter(namespace: int) -> None:
    """Enters a user namespace as its root, permanently. The process must have one thread. Raises: OSError."""
    uid_on_machine = os.geteuid()
    # Inside the namespace this process has uid 0, so without HOME, "~" would expand to root's home directory.
    os.environ.setdefault("HOME", os.path.expanduser("~"))
    syscalls.setns(namespace, syscalls.CLONE_NEWUSER)
    record_namespace(uid_on_machine)


def enter_for(data_dir: Path) -> None:
    """Enters a user namespace that owns the files in an agent's data directory. Does nothing for root.

    If that fails, the reason is recorded in `agent_namespace.why_not`, and the process goes on without the
    namespace.
    """
    if os.geteuid() == 0:
        return
    try:
        with open(open_spawner_namespace(data_dir) or create(), "rb", buffering=0) as namespace:
            enter(namespace.fileno())
    except (UserNamespaceUnavailable, OSError) as error:
        agent_namespace.why_not = str(error)
