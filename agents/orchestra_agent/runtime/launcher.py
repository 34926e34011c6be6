"""Starts the node's spawner, finds a living one, and clears away what a dead one left."""

import contextlib
import glob
import os
import socket
import subprocess
import sys
import time
import zlib
from collections.abc import Iterator
from pathlib import Path

import orchestra
from orchestra.base.records import dataclass
from orchestra_agent.runtime import spawner
from orchestra_agent.runtime.contract import RuntimeFailure
from orchestra_agent.runtime.spawner import process_tags

_BOOTSTRAP = (
    "import sys; sys.path.insert(0, sys.argv[1]); "
    "from orchestra_agent.runtime.spawner import own_program; own_program.protect_at_start(sys.argv[2:]); "
    "from orchestra_agent.runtime.spawner.main import main; sys.exit(main(sys.argv[2:]))"
)
# Where the documentation has masters keep their data.
_MASTERS_DATA = Path("/var/lib/orchestra")
# Join strings, and the passwords of registries.
_CONFIGURATION = Path("/etc/orchestra")
# The logs of all pods, which only a hostPath is to show.
_POD_LOGS = Path("/var/log/pods")
_SPAWNER = Path(spawner.__file__).parent
# A killed process ends when it gets a processor, which takes a while on a busy machine.
_KILL_TIMEOUT_S = 10.0
_KILL_PAUSE_S = 0.002
# Descriptors that a new spawner keeps open for as long as it lives.
HELD_BY_SPAWNER: list[int] = []


def spawner_program() -> list[str]:
    """The command line of this version's spawner. The last argument is a checksum of its code."""
    build = 0
    # pathlib would take three times as long, in each start of an agent.
    for name in sorted(os.listdir(_SPAWNER)):
        if name.endswith(".py"):
            with open(f"{_SPAWNER}/{name}", "rb", buffering=0) as file:
                build = zlib.crc32(file.readall(), build)
    root = str(_SPAWNER.parents[2])
    return [sys.executable, "-I", "-S", "-X", "utf8", "-c", _BOOTSTRAP, root, f"{build:08x}"]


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
        """The node's tag (see process_tags)."""
        return self.directory / "spawner.tag"

    @property
    def tag_copy(self) -> Path:
        """A second file with the node's tag, which also has a checksum."""
        return self.directory / "spawner.tag.copy"

    def node_tag(self) -> int:
        """The node's random number, made at the first start.

        Without it a dead spawner's processes cannot be found, and masters take the agent for another
        machine's. So there are two files, and one of them may be damaged.
        """
        plain = _read_words(self.tag)
        checked = _read_words(self.tag_copy)
        if len(checked) == 2 and checked == _with_checksum(checked[0]):
            tag = checked[0]
        elif len(plain) == 1 and plain[0].isdecimal():
            tag = plain[0]
        else:
            tag = str(process_tags.new_node_tag())
        for path, found, wanted in ((self.tag, plain, [tag]), (self.tag_copy, checked, _with_checksum(tag))):
            if found != wanted:
                partial = self.tag.with_suffix(".partial")
                partial.write_text(" ".join(wanted))
                partial.replace(path)
        return int(tag)

    @contextlib.contextmanager
    def short_socket_path(self) -> Iterator[str]:
        """The socket's path through /proc: unix(7) allows 107 bytes."""
        fd = os.open(self.directory, os.O_PATH | os.O_DIRECTORY)
        try:
            yield f"/proc/self/fd/{fd}/{self.socket_path.name}"
        finally:
            os.close(fd)

    def connect(self) -> socket.socket | None:
        """A connection to a living spawner, None if there is none."""
        connection = socket.socket(socket.AF_UNIX, socket.SOCK_STREAM)
        try:
            with self.short_socket_path() as path:
                connection.connect(path)
        except OSError:
            connection.close()
            return None
        connection.setblocking(False)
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

    Also kills a living spawner whose socket was removed, because no agent can reach it.
    Bound: 10 s; a process that waits for a broken disk cannot be killed.
    """
    files = SpawnerFiles(data_dir)
    if not files.tag.exists() and not files.tag_copy.exists():
        return 0
    # Only here does the agent need this large part of the spawner.
    from orchestra_agent.runtime.spawner import cgroups

    node_tag = files.node_tag()
    killed: set[int] = set()
    give_up = time.monotonic() + _KILL_TIMEOUT_S
    while time.monotonic() < give_up:
        found = process_tags.leftovers(node_tag)
        spawners = process_tags.spawners(node_tag)
        if not found and not spawners:
            break
        for pid in (*spawners, *found):
            process_tags.kill(pid, node_tag)
        killed.update(found)
        time.sleep(_KILL_PAUSE_S)
    cgroups.clear(node_tag)
    return len(killed)


def _other_data(directory: Path) -> list[str]:
    """Data of Orchestra that containers must not see: of masters, with all Secrets, and of other agents."""
    above = directory.parent
    # Contexts, with their users' tokens.
    homes = {Path(os.path.expanduser("~/.orchestra")), *map(Path, glob.glob("/home/*/.orchestra"))}
    found = [_MASTERS_DATA, _CONFIGURATION, _POD_LOGS, *homes, *above.glob("orchestra-*")]
    for sign in ("master.keys", "agent.lock"):
        found += (Path(path).parent for path in glob.glob(f"{glob.escape(str(above))}/*/{sign}"))
    if (above / "masters.json").exists():
        # Of `orchestra up`.
        found.append(above)
    return [str(path) for path in found if os.path.isdir(path) and path != directory]


def start_spawner(files: SpawnerFiles, runtime: str, linger_s: float) -> tuple[int, socket.socket]:
    """Starts a spawner; its pid and a connection to it. Raises: RuntimeFailure.

    runtime, linger_s: see LocalRuntime.open().

    subprocess runs no Python between fork and exec, so the agent's threads do no harm.
    """
    with contextlib.suppress(FileNotFoundError):
        files.socket_path.unlink()
    listener = socket.socket(socket.AF_UNIX, socket.SOCK_STREAM)
    with files.short_socket_path() as path:
        listener.bind(path)
    files.socket_path.chmod(0o600)
    listener.listen(4)
    # Before the spawner runs: without an agent and without pods it soon ends.
    connection = files.connect()
    if connection is None:
        listener.close()
        raise RuntimeFailure(f"cannot connect to the spawner's socket {files.socket_path}")
    ready_r, ready_w = os.pipe()
    directory = files.directory.resolve()
    arguments = ["start", str(listener.fileno()), str(files.node_tag()), runtime, str(linger_s), str(ready_w)]
    # Orchestra's own programs run from these directories, which stay visible even below /tmp.
    programs = [str(Path(orchestra.__file__).parents[1]), sys.prefix, sys.base_prefix]
    arguments += [str(directory), *programs, *_other_data(directory)]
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
    # In a user namespace the spawner is a child of the process that was started, which has ended.
    return 0 if os.waitpid(process.pid, os.WNOHANG)[0] else process.pid, connection
