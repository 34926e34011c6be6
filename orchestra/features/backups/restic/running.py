"""Runs one restic command on a repository whose files a Python function reads and writes. It blocks."""

import contextlib
import json
import os
import shutil
import subprocess
import threading
from collections import deque
from collections.abc import Callable, Iterable, Sequence
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass
from pathlib import Path
from typing import Final, TypeVar

from orchestra.base.errors import OrchestraError
from orchestra.features.backups.restic.rest_server import serving
from orchestra.pb.restic_v1_pb2 import RestRequest, RestResponse

# restic inherits only these variables. Others, such as RESTIC_PASSWORD_FILE or HTTP_PROXY, would redirect it.
_INHERITED: Final = ("PATH", "HOME", "TMPDIR", "TEMP", "SYSTEMROOT", "GOMAXPROCS")
_OUTPUT_BYTES_MAX: Final = 64 << 20
# An error message has the last lines of restic's standard error, each cut to this length.
_ERROR_LINES: Final = 8
_ERROR_LINE_BYTES: Final = 1000
_LINE_BYTES_MAX: Final = 64 << 10
_CHECK_SECONDS: Final = 0.1
# All data passes through a few temporary files without a name. In memory they wear no SD card, and a full
# disk can still be backed up.
_MEMORY: Final = "/dev/shm"
_MEMORY_BYTES_MIN: Final = 128 << 20
# Each connection holds a file in memory, and `restic prune` needs two. `handle` may wait out an outage.
_CONNECTION_FLAGS: Final = ("--option=rest.connections=2", "--stuck-request-timeout=24h")

_Result = TypeVar("_Result")


class ResticFailed(OrchestraError):
    """restic has exited with an error. The message ends with restic's own."""

    def __init__(self, message: str, exit_code: int = 0) -> None:
        super().__init__(message)
        self.exit_code = exit_code


@dataclass(frozen=True, slots=True)
class Restic:
    """The program restic, set up for one repository."""

    program: str
    # Carries out a request of restic's REST protocol. Calls do not overlap. An exception ends the command.
    handle: Callable[[RestRequest], RestResponse]
    # The folder in which restic caches the repository's index and directory listings, or None for no cache.
    cache: Path | None = None
    # The folder for restic's temporary files, if /dev/shm has no room.
    work_folder: Path | None = None
    # A file descriptor with a lock, which then lasts until restic has exited, even if this process is killed.
    lock: int | None = None
    # restic's working directory, if it is not `work_folder`.
    directory: Path | None = None
    # Gets each line of the output. An exception ends the command.
    on_line: Callable[[bytes], None] | None = None
    # Is called ten times a second. An exception ends the command.
    check: Callable[[], None] | None = None
    # Is called between fork and exec. restic then has its temporary files in `work_folder`, and uses UTC.
    confine: Callable[[], None] | None = None

    def run(self, arguments: Sequence[str], password: str, stdin: bytes | Iterable[bytes] = b"") -> bytes:
        """Runs a command, and returns its output unless `on_line` has got it.

        If `stdin` raises, restic never sees the end of its input. If this process is killed, restic ends too:
        its next request fails, and so does printing that error.
        Raises: ResticFailed, OSError, and the exceptions of `stdin` and of the callbacks.
        """
        failures: list[BaseException] = []
        one_at_a_time = threading.Lock()
        has_exited = threading.Event()

        def guarded(action: Callable[[], _Result]) -> _Result | None:
            try:
                return None if failures else action()
            except Exception as error:  # noqa: BLE001 - `run` raises it again, in the caller's thread
                # restic would retry a request for up to 15 minutes, and then report only an HTTP status.
                failures.append(error)
                process.kill()
                return None

        def answer(request: RestRequest) -> RestResponse | None:
            with one_at_a_time:
                return guarded(lambda: self.handle(request))

        with serving(answer) as address:
            with one_at_a_time:
                process = self._start(arguments, address, password)
            with process, ThreadPoolExecutor(3) as threads:
                try:
                    errors = threads.submit(guarded, lambda: self._read_errors(process))
                    output = threads.submit(guarded, lambda: self._read_output(process))
                    threads.submit(guarded, lambda: self._check_until(has_exited))
                    _write_input(process, [stdin] if isinstance(stdin, bytes) else stdin)
                    code = process.wait()
                finally:
                    process.kill()
                    has_exited.set()
        # Wait for a request that restic has abandoned, so that `handle` is not called after this returns.
        with one_at_a_time:
            if failures:
                raise failures[0]
            failures.append(ResticFailed("restic has exited"))
        if code < 0:
            raise ResticFailed(f"restic {arguments[0]} was killed, perhaps for lack of memory")
        if code:
            message = (errors.result() or "").replace(address, "the repository")
            raise ResticFailed(f"restic {arguments[0]}: {message}", code)
        return output.result() or b""

    def _check_until(self, has_exited: threading.Event) -> None:
        while self.check and not has_exited.wait(_CHECK_SECONDS):
            self.check()

    def _read_output(self, process: "subprocess.Popen[bytes]") -> bytes:
        assert process.stdout is not None
        if self.on_line:
            while line := process.stdout.readline(_LINE_BYTES_MAX):
                self.on_line(line)
        output = process.stdout.read(_OUTPUT_BYTES_MAX)
        if len(output) == _OUTPUT_BYTES_MAX:
            raise ResticFailed("restic has printed too much")
        return output

    def _read_errors(self, process: "subprocess.Popen[bytes]") -> str:
        """Reads restic's standard error to its end, and returns the last messages as one line."""
        assert process.stderr is not None
        lines: deque[str] = deque(maxlen=_ERROR_LINES)
        while line := process.stderr.readline(_LINE_BYTES_MAX):
            if line.strip():
                lines.append(_plain_message(line.decode(errors="replace").strip())[:_ERROR_LINE_BYTES])
        return "; ".join(lines)

    def _start(self, arguments: Sequence[str], address: str, password: str) -> "subprocess.Popen[bytes]":
        # Secrets go into the environment, because other users can read a command line.
        environment = {name: os.environ[name] for name in _INHERITED if name in os.environ}
        environment.update(RESTIC_REPOSITORY=address, RESTIC_PASSWORD=password)
        # The smallest size, in MiB. A file is held in memory, and is sent again whole if its upload fails.
        environment["RESTIC_PACK_SIZE"] = "4"
        if self.on_line:
            environment["RESTIC_PROGRESS_FPS"] = "1"
        if self.confine:
            environment.update(TMPDIR=str(self.work_folder), TZ="UTC")
        elif os.access(_MEMORY, os.W_OK) and shutil.disk_usage(_MEMORY).free >= _MEMORY_BYTES_MIN:
            environment["TMPDIR"] = _MEMORY
        elif self.work_folder:
            environment["TMPDIR"] = str(self.work_folder)
        cache = (f"--cache-dir={self.cache}", "--cleanup-cache") if self.cache else ("--no-cache",)
        pipe = subprocess.PIPE
        return subprocess.Popen(
            [self.program, *arguments, *cache, *_CONNECTION_FLAGS],
            stdin=pipe,
            stdout=pipe,
            stderr=pipe,
            env=environment,
            cwd=self.directory or self.work_folder,
            pass_fds=() if self.lock is None else (self.lock,),
            preexec_fn=self.confine,  # noqa: PLW1509 - it takes no lock, and a thread cannot enter a user namespace
        )


def _write_input(process: "subprocess.Popen[bytes]", chunks: Iterable[bytes]) -> None:
    """Closes restic's input only after the last chunk."""
    assert process.stdin is not None
    for chunk in chunks:
        try:
            process.stdin.write(chunk)
            process.stdin.flush()
        except BrokenPipeError:
            # A restic that has exited already is reported by its exit code.
            break
    with contextlib.suppress(BrokenPipeError):
        process.stdin.close()


def _plain_message(line: str) -> str:
    """Returns the text of a line, which with --json may be an object with the field `message`."""
    with contextlib.suppress(ValueError, KeyError, TypeError):
        line = str(json.loads(line)["message"])
    return line.removeprefix("Fatal: ")
