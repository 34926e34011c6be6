"""Starts the node's spawner, connects to a running one, and kills the processes that a dead one has left.

Every process of the node's containers is marked with the node's "tag", a random number, so that it can be
found later. The mark is a value of RLIMIT_LOCKS, a resource limit that Linux ignores and that children
inherit.
"""

import contextlib
import glob
import os
import socket
import subprocess
import sys
import time
import zlib
from collections.abc import Iterator, Sequence
from dataclasses import dataclass
from pathlib import Path

import orchestra
from orchestra_agent.runtime import spawner
from orchestra_agent.runtime.contract import RuntimeFailure
from orchestra_agent.runtime.spawner.linux import process_tags

# The spawner's `python -c` program. Its first argument is the directory that contains `orchestra_agent`.
# A container could overwrite the Python executable through /proc/self/exe (CVE-2019-5736). So
# `protect_at_start` bind-mounts that file read-only, and runs the same command line again with execve(2).
_BOOTSTRAP = (
    "import sys; sys.path.insert(0, sys.argv[1]); "
    "from orchestra_agent.runtime.spawner import own_program; own_program.protect_at_start(sys.argv[2:]); "
    "from orchestra_agent.runtime.spawner.main import main; sys.exit(main(sys.argv[2:]))"
)

_SPAWNER = Path(spawner.__file__).parent
# A killed process exits only when it is scheduled, which takes a while on a busy machine.
_KILL_TIMEOUT_S = 10.0
_KILL_PAUSE_S = 0.002
# File descriptors that a new spawner inherits and keeps open. Only an agent without root has one, which
# `network/rootless/setup.py` puts here. Such an agent's pods run in a user and a network namespace that a
# helper process keeps alive. The descriptor is a socket to that helper, and the spawner's copy of it keeps
# the helper running after the agent exits.
HELD_BY_SPAWNER: list[int] = []


def spawner_program() -> list[str]:
    """Returns the command line of this version's spawner.

    The last argument is a checksum of its code and of its Python's path. By that, the agent notices an
    outdated running spawner.
    """
    root = str(_SPAWNER.parents[2])
    checksum = _source_checksum(str(_SPAWNER), zlib.crc32(os.fsencode(sys.base_prefix)))
    # Python ignores "-X netd". See `netd/processes.py` for its meaning.
    return [sys.executable, "-I", "-S", "-X", "utf8", "-X", "netd", "-c", _BOOTSTRAP, root, f"{checksum:08x}"]


def _source_checksum(package: str, checksum: int) -> int:
    """Continues a CRC-32 with the source files in a package's directory and in its subpackages."""
    # pathlib would take three times as long, in each start of an agent.
    for name in sorted(os.listdir(package)):
        path = f"{package}/{name}"
        if name.endswith(".py"):
            with open(path, "rb", buffering=0) as file:
                checksum = zlib.crc32(file.readall(), checksum)
        elif name != "__pycache__" and os.path.isdir(path):
            checksum = _source_checksum(path, checksum)
    return checksum


@dataclass(frozen=True, slots=True)
class SpawnerFiles:
    """The spawner's files in the agent's data directory."""

    directory: Path

    @property
    def socket_path(self) -> Path:
        """Where the spawner accepts agents."""
        return self.directory / "spawner.sock"

    @property
    def tag(self) -> Path:
        """The file with the node's tag."""
        return self.directory / "spawner.tag"

    @property
    def tag_copy(self) -> Path:
        """A second file with the node's tag, which also has a checksum."""
        return self.directory / "spawner.tag.copy"

    def stored_tag(self) -> int | None:
        """Returns the node's tag, or None if neither file has it. It writes nothing."""
        copy_words = _read_words(self.tag_copy)
        if len(copy_words) == 2 and copy_words == _with_checksum(copy_words[0]):
            return int(copy_words[0])
        tag_words = _read_words(self.tag)
        return int(tag_words[0]) if len(tag_words) == 1 and tag_words[0].isdecimal() else None

    def node_tag(self) -> int:
        """Returns the node's tag, which is created at the first start. Repairs the files that store it.

        Without the tag, a dead spawner's processes cannot be found. The agent also sends it to the control
        plane, which can then tell a restart of this agent from another agent that uses the same node name.
        The tag is therefore stored in two files, and survives damage to either.
        """
        stored = self.stored_tag()
        tag = str(process_tags.new_node_tag() if stored is None else stored)
        for path, wanted in ((self.tag, [tag]), (self.tag_copy, _with_checksum(tag))):
            if _read_words(path) != wanted:
                partial = self.tag.with_suffix(".partial")
                partial.write_text(" ".join(wanted))
                partial.replace(path)
        return int(tag)

    @contextlib.contextmanager
    def short_socket_path(self) -> Iterator[str]:
        """Yields a short path to the socket, through /proc, because unix(7) allows only 107 bytes."""
        fd = os.open(self.directory, os.O_PATH | os.O_DIRECTORY)
        try:
            yield f"/proc/self/fd/{fd}/{self.socket_path.name}"
        finally:
            os.close(fd)

    def connect(self) -> socket.socket | None:
        """Returns a connection to the running spawner, or None if there is none.

        A spawner counts as gone too if it has hung for so long that five earlier agents fill its backlog.
        """
        connection = socket.socket(socket.AF_UNIX, socket.SOCK_STREAM | socket.SOCK_NONBLOCK)
        try:
            with self.short_socket_path() as path:
                connection.connect(path)
        except OSError:
            connection.close()
            return None
        return connection


def _read_words(path: Path) -> list[str]:
    try:
        return path.read_text(errors="replace").split()
    except OSError:
        return []


def _with_checksum(tag: str) -> list[str]:
    return [tag, f"{zlib.crc32(tag.encode()):08x}"]


def clear_leftovers(data_dir: Path) -> int:
    """Kills every process that a dead spawner of this data directory left, and returns their number.

    Also kills a running spawner that no agent can reach, as when its socket was removed. Gives up after
    10 s, because a process that waits for a broken disk cannot be killed.
    """
    files = SpawnerFiles(data_dir)
    if not files.tag.exists() and not files.tag_copy.exists():
        return 0
    # Imported late, because the agent needs this large part of the spawner only here.
    from orchestra_agent.runtime.spawner.control_groups import cgroups

    node_tag = files.node_tag()
    killed: set[int] = set()
    deadline = time.monotonic() + _KILL_TIMEOUT_S
    while time.monotonic() < deadline:
        leftovers = process_tags.leftovers(node_tag)
        helpers = process_tags.spawners(node_tag) + process_tags.netds(node_tag)
        if not leftovers and not helpers:
            break
        for pid in (*helpers, *leftovers):
            # The tag is checked again, because pids are reused.
            process_tags.kill(pid, node_tag)
        killed.update(leftovers)
        time.sleep(_KILL_PAUSE_S)
    cgroups.clear(node_tag)
    return len(killed)


def neighbouring_directories(directory: Path) -> list[str]:
    """Returns the data directories beside this agent's, of which release 0.7.0 has made no record."""
    parent = directory.parent
    candidates = list(parent.glob("orchestra-*"))
    # A directory with `master.keys` is a master's data directory, and one with `agent.lock` is an agent's.
    for marker_file in ("master.keys", "agent.lock"):
        candidates += (Path(path).parent for path in glob.glob(f"{glob.escape(str(parent))}/*/{marker_file}"))
    if (parent / "masters.json").exists():
        # The parent directory belongs to a local cluster that `orchestra up` has started.
        candidates.append(parent)
    return [str(path) for path in candidates if os.path.isdir(path) and path != directory]


def start_spawner(
    files: SpawnerFiles, runtime: str, linger_s: float, hidden: Sequence[Path] = ()
) -> tuple[int, socket.socket]:
    """Starts a spawner. Returns its pid (0 if it is not this process's child) and a connection to it.

    `runtime` is `namespaces`, `host` for plain processes, or `auto`. The spawner stops its containers after
    `linger_s` without an agent, or never if that is negative. `hidden` are directories that containers must
    not see, in addition to data directories. Raises: RuntimeFailure.
    """
    with contextlib.suppress(FileNotFoundError):
        files.socket_path.unlink()
    listener = socket.socket(socket.AF_UNIX, socket.SOCK_STREAM)
    with files.short_socket_path() as path:
        listener.bind(path)
    files.socket_path.chmod(0o600)
    listener.listen(4)
    # Connect before the spawner runs, because it soon exits if it has neither an agent nor pods.
    connection = files.connect()
    if connection is None:
        listener.close()
        raise RuntimeFailure(f"cannot connect to the spawner's socket {files.socket_path}")
    # The spawner writes "+" to this pipe when it is ready, or "!" and the reason why it cannot run.
    ready_r, ready_w = os.pipe()
    directory = files.directory.resolve()
    arguments = ["start", str(listener.fileno()), str(files.node_tag()), runtime, str(linger_s), str(ready_w)]
    # A container without an image sees the node's file system, but with an empty /tmp. The spawner keeps
    # Orchestra's code and its Python visible to it even if they are below /tmp.
    code_directories = [str(Path(orchestra.__file__).parents[1]), sys.prefix, sys.base_prefix]
    arguments += [str(directory), *code_directories, *neighbouring_directories(directory)]
    # The data directory is hidden as a whole.
    arguments += [
        str(path)
        for path in map(Path.resolve, hidden)
        if path.is_dir() and not path.is_relative_to(directory)
    ]
    try:
        with (files.directory / "spawner.log").open("ab") as output:
            process = subprocess.Popen(
                [*spawner_program(), *arguments],
                stdin=subprocess.DEVNULL,
                stdout=output,
                stderr=output,
                cwd="/",
                pass_fds=(listener.fileno(), ready_w, *HELD_BY_SPAWNER),
                start_new_session=True,
            )
        os.close(ready_w)
        ready_w = -1
        answer = os.read(ready_r, 1024).decode(errors="replace")
    except OSError:
        connection.close()
        raise
    finally:
        os.close(ready_r)
        if ready_w >= 0:
            os.close(ready_w)
        listener.close()
    # Keeps subprocess from warning that the spawner outlives this object.
    process.returncode = 0
    if answer != "+":
        connection.close()
        log_path = files.directory / "spawner.log"
        raise RuntimeFailure(answer.removeprefix("!") or f"the spawner did not start: see {log_path}")
    # A spawner that does not run as the host's root forks once at its start, to enter a new PID namespace.
    # The process that was started here has then exited, and its child is the spawner.
    has_exited = os.waitpid(process.pid, os.WNOHANG)[0] != 0
    return (0 if has_exited else process.pid), connection
