"""Runs one restic command on a repository whose files a Python function reads and writes. It blocks.

The callers are the node agent's copier process, and `orchestra.master.backups.restic.repository`.
"""

import contextlib
import json
import os
import subprocess
import threading
from collections import deque
from collections.abc import Callable, Sequence
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from typing import IO, Final

from orchestra.base.errors import OrchestraError
from orchestra.base.records import dataclass
from orchestra.base.restic.rest_server import serving
from orchestra.pb.restic_v1_pb2 import RestRequest, RestResponse

# restic inherits only these variables. Others, such as RESTIC_PASSWORD_FILE or HTTP_PROXY, would redirect it.
_INHERITED: Final = ("PATH", "HOME", "TMPDIR", "TEMP", "SYSTEMROOT", "GOMAXPROCS")
_OUTPUT_BYTES_MAX: Final = 64 << 20
# An error message has the last lines of restic's standard error, each cut to this length.
_ERROR_LINES: Final = 8
_ERROR_LINE_BYTES: Final = 1000


class ResticFailed(OrchestraError):
    """restic has exited with an error. The message ends with restic's own."""


@dataclass(frozen=True, slots=True)
class Restic:
    """The program restic, set up for one repository."""

    program: str
    # Carries out a request of restic's REST protocol. Calls do not overlap. An exception ends the command.
    handle: Callable[[RestRequest], RestResponse]
    # The folder in which restic caches the repository's index and directory listings, or None for no cache.
    cache: Path | None = None
    # restic's working directory, and the folder for its temporary files, in place of a /tmp in memory.
    work_folder: Path | None = None
    # A file descriptor with a lock, which then lasts until restic has exited, even if this process is killed.
    lock: int | None = None

    def run(self, arguments: Sequence[str], password: str, stdin: bytes = b"") -> bytes:
        """Runs a command, and returns its output. `stdin` must fit into a pipe's buffer.

        If this process is killed, restic ends too: its next request fails, and so does printing that error.
        Raises: ResticFailed, OSError, and the exceptions of `handle`.
        """
        failures: list[BaseException] = []
        one_at_a_time = threading.Lock()

        def answer(request: RestRequest) -> RestResponse | None:
            with one_at_a_time:
                try:
                    return None if failures else self.handle(request)
                except Exception as error:  # noqa: BLE001 - `run` raises it again, in the caller's thread
                    # restic would retry for up to 15 minutes, and then report only an HTTP status.
                    failures.append(error)
                    process.kill()
                    return None

        with serving(answer) as address, ThreadPoolExecutor(1) as thread:
            with one_at_a_time:
                process = self._start(arguments, address, password)
            with process:
                assert process.stdin is not None
                assert process.stdout is not None
                assert process.stderr is not None
                try:
                    errors = thread.submit(_last_lines, process.stderr)
                    # A restic that has exited already is reported by its exit code.
                    with contextlib.suppress(BrokenPipeError), process.stdin:
                        process.stdin.write(stdin)
                    output = process.stdout.read(_OUTPUT_BYTES_MAX)
                    if len(output) == _OUTPUT_BYTES_MAX:
                        raise ResticFailed(f"restic {arguments[0]} has printed too much")
                    message = errors.result()
                    code = process.wait()
                finally:
                    process.kill()
        # Wait for a request that restic has abandoned, so that `handle` is not called after this returns.
        with one_at_a_time:
            if failures:
                raise failures[0]
            failures.append(ResticFailed("restic has exited"))
        if code < 0:
            raise ResticFailed(f"restic {arguments[0]} was killed, perhaps for lack of memory")
        if code:
            raise ResticFailed(f"restic {arguments[0]}: {message.replace(address, 'the repository')}")
        return output

    def _start(self, arguments: Sequence[str], address: str, password: str) -> "subprocess.Popen[bytes]":
        # Secrets go into the environment, because other users can read a command line.
        environment = {name: os.environ[name] for name in _INHERITED if name in os.environ}
        environment.update(RESTIC_REPOSITORY=address, RESTIC_PASSWORD=password)
        # The smallest size, in MiB. A file is held in memory, and must pass a slow link within 5 minutes.
        environment["RESTIC_PACK_SIZE"] = "4"
        if self.work_folder:
            environment["TMPDIR"] = str(self.work_folder)
        cache = (f"--cache-dir={self.cache}", "--cleanup-cache") if self.cache else ("--no-cache",)
        pipe = subprocess.PIPE
        return subprocess.Popen(
            # Each connection holds a file in memory, and `restic prune` needs two.
            [self.program, *arguments, *cache, "--option=rest.connections=2"],
            stdin=pipe,
            stdout=pipe,
            stderr=pipe,
            env=environment,
            cwd=self.work_folder,
            pass_fds=() if self.lock is None else (self.lock,),
        )


def _last_lines(stream: IO[bytes]) -> str:
    """Reads restic's standard error to its end, and returns the last messages as one line."""
    lines: deque[str] = deque(maxlen=_ERROR_LINES)
    while line := stream.readline(_ERROR_LINE_BYTES):
        if line.strip():
            lines.append(_plain_message(line.decode(errors="replace").strip()))
    return "; ".join(lines)


def _plain_message(line: str) -> str:
    """Returns the text of a line, which with --json may be an object with the field `message`."""
    with contextlib.suppress(ValueError, KeyError, TypeError):
        line = str(json.loads(line)["message"])
    return line.removeprefix("Fatal: ")
