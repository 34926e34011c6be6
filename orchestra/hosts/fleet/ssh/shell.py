"""Runs scripts on hosts with the system's ssh, over one connection for each host."""

import asyncio
import io
import shutil
import tempfile
from collections.abc import Callable
from contextlib import AsyncExitStack
from pathlib import Path
from typing import BinaryIO, Self

from orchestra.base.errors import OrchestraError
from orchestra.base.records import dataclass
from orchestra.base.system.open_files_limit import raise_open_files_limit
from orchestra.base.system.portability import IS_WINDOWS
from orchestra.hosts.fleet.inventory.hosts import Host
from orchestra.hosts.fleet.ssh.errors import explain, last_lines, wants_password
from orchestra.hosts.fleet.ssh.passwords import Passwords
from orchestra.hosts.fleet.ssh.process import SshProcess
from orchestra.hosts.fleet.ssh.script import PROMPT, READY, exit_code, login_command, own_output, script_line

# The exit code of a script that took too long, as with timeout(1).
TIMED_OUT = 124
# ssh uses the first value that it gets for an option. These come first, then a host's own options, then
# _LIVENESS, and last ssh's configuration files.
_REQUIRED = (
    "-T", "-x", "-oBatchMode=yes", "-oControlPersist=no", "-oRemoteCommand=none", "-oLogLevel=ERROR",
    "-oClearAllForwardings=yes", "-oPermitLocalCommand=no",
)  # fmt: skip
_LIVENESS = ("-oServerAliveInterval=2", "-oServerAliveCountMax=4")
# Options that are added only where ssh has its default. Each key is the line that `ssh -G` prints for it.
_DEFAULTS = {
    "stricthostkeychecking ask": "-oStrictHostKeyChecking=accept-new",
    "connecttimeout none": "-oConnectTimeout=10",
}
_LOGIN_S = 60.0
# By default sshd allows ten sessions on a connection and ten logins at a time. All logins of a fleet may go
# through one jump host.
_SESSIONS_MAX = _LOGINS_MAX = 8
_PASSWORD_TRIES = 3
_PIECE_BYTES = 256 << 10
# The path of a Unix socket is limited to about 100 bytes, and ssh adds 17 to it.
_FOLDER_LENGTH_MAX = 50


@dataclass(frozen=True)
class Result:
    """The exit code and the output of a script."""

    code: int
    # Standard output and standard error, each cut to its last 4 MiB.
    out: str
    err: str


class Unreachable(OrchestraError):
    """No script can be started on a host, or the connection was lost while one ran."""


class CommandFailed(OrchestraError):
    """A script ended with an exit code other than 0."""

    def __init__(self, host: Host, result: Result) -> None:
        said = last_lines(result.err.strip() or result.out, 20).removeprefix("error: ")
        super().__init__(said or f"a command on {host} ended with code {result.code}")
        self.result = result


class _PasswordNeeded(Unreachable):
    """sudo needs a password, and was given none or a wrong one."""


class _Connection:
    """The shared SSH connection to one host: an OpenSSH ControlMaster.

    It runs a shell that waits for input, so that it ends when this process does. The OpenSSH of Windows
    shares no connection, so there each session logs in by itself.
    """

    def __init__(self, host: Host, config: str, socket: Path, logins: asyncio.Semaphore) -> None:
        self._host = host
        self._socket = socket
        self._logins = logins
        self._options = [
            *_REQUIRED,
            *(("-F", config) if config else ()),
            *(("-l", host.user) if host.user else ()),
            *(("-p", str(host.port)) if host.port else ()),
            *host.ssh_options,
            *_LIVENESS,
            *("-S", "none" if IS_WINDOWS else str(socket).replace("%", "%%")),
        ]
        self._defaults: list[str] | None = None
        self._master: SshProcess | None = None
        self._opening = asyncio.Lock()

    async def session(self, command: str) -> SshProcess:
        """Starts a command on the host, and opens the ControlMaster first if there is none.

        If the ControlMaster turns out to be dead, as after a reboot, ssh makes a connection of its own.
        """
        if IS_WINDOWS:
            async with self._logins:
                return await self._open("-oControlMaster=no", command)
        async with self._opening:
            if self._master is None or self._master.has_exited:
                await self.close()
                async with self._logins:
                    self._master = await self._open_master()
        return await self._ssh("-oControlMaster=no", command)

    async def close(self) -> None:
        master, self._master = self._master, None
        if master is not None:
            await master.close()
        self._socket.unlink(missing_ok=True)

    async def _ssh(self, mode: str, command: str) -> SshProcess:
        options = [mode, *self._options, *(self._defaults or ())]
        return await SshProcess.start([*options, "--", self._host.target, command])

    async def _open(self, mode: str, command: str) -> SshProcess:
        """Logs in, and returns when the host has started the command or ssh has ended."""
        async with AsyncExitStack() as on_failure, asyncio.timeout(_LOGIN_S):
            if self._defaults is None:
                self._defaults = await self._read_defaults()
            process = await self._ssh(mode, command)
            on_failure.push_async_callback(process.close)
            await process.until(lambda: READY in process.out.data or PROMPT in process.err.data)
            on_failure.pop_all()
        return process

    async def _open_master(self) -> SshProcess:
        master = await self._open("-oControlMaster=yes", login_command(root=False))
        if READY not in master.out.data:
            await master.close()
            raise Unreachable(explain(self._host, master.out.text() + master.err.text()))
        return master

    async def _read_defaults(self) -> list[str]:
        process = await self._ssh("-G", "true")
        try:
            if await process.wait():
                raise Unreachable(explain(self._host, process.err.text()))
        finally:
            await process.close()
        return [_DEFAULTS[line] for line in process.out.text().splitlines() if line in _DEFAULTS]


class Shell:
    """Runs scripts on one host, also several at a time. Connects when there is no connection."""

    def __init__(self, host: Host, connection: _Connection, passwords: Passwords | None) -> None:
        self.host = host
        self._connection = connection
        self._passwords = passwords
        self._password: str | None = None
        self._refused: list[str] = []
        self._sessions = asyncio.Semaphore(_SESSIONS_MAX)
        self._asking = asyncio.Lock()

    async def run(
        self,
        script: str,
        *args: str,
        stdin: bytes | Path = b"",
        root: bool = True,
        seconds: float = 120.0,
        check: bool = True,
    ) -> Result:
        """Runs `sh -c script` on the host, at most once, with `args` as $1 and so on.

        Secrets belong in `stdin`, because ps shows arguments. `seconds` counts from the script's start, and a
        script that takes longer gets the exit code TIMED_OUT. A process that the script leaves running must
        not keep its output open.

        Raises: Unreachable; CommandFailed, with `check`.
        """
        line = script_line(script, args, seconds)
        async with self._sessions:
            with _opened(stdin) as source:
                process = await (self._start_as_root() if root else self._start(False, None))
                try:
                    result = await self._finish(process, line, source, seconds)
                finally:
                    await process.close()
        if check and result.code:
            raise CommandFailed(self.host, result)
        return result

    async def _start_as_root(self) -> SshProcess:
        tried = self._password
        try:
            return await self._start(True, tried)
        except _PasswordNeeded:
            if self._passwords is None:
                raise
        # Passwords are tried one at a time, and only a few, because wrong ones can lock an account.
        async with self._asking:
            if self._password is not None and self._password != tried:
                return await self._start(True, self._password)
            if self._password is not None:
                self._refused, self._password = [self._password], None
            return await self._try_passwords(self._passwords)

    async def _try_passwords(self, passwords: Passwords) -> SshProcess:
        while len(self._refused) < _PASSWORD_TRIES:
            password = await passwords.next_for(str(self.host), self._refused)
            if password not in self._refused:
                try:
                    process = await self._start(True, password)
                except _PasswordNeeded:
                    pass
                else:
                    self._password = password
                    passwords.accepted(password)
                    return process
            self._refused.append(password)
        raise Unreachable(f"sudo on {self.host} refuses the password: check it there with `sudo true`")

    async def _start(self, root: bool, password: str | None) -> SshProcess:
        """Starts a session, and returns it when its shell waits for a script."""
        command = login_command(root=root, has_password=password is not None)
        async with AsyncExitStack() as on_failure:
            try:
                process = await self._connection.session(command)
                on_failure.push_async_callback(process.close)
                async with asyncio.timeout(_LOGIN_S):
                    await self._log_in(process, password)
            except TimeoutError:
                raise Unreachable(explain(self.host, f"no shell after {_LOGIN_S:g} seconds")) from None
            on_failure.pop_all()
        return process

    async def _log_in(self, process: SshProcess, password: str | None) -> None:
        out = process.out
        err = process.err

        def has_answered() -> bool:
            return PROMPT in err.data or (READY in out.data and READY in err.data)

        answered = await process.until(has_answered)
        if PROMPT in err.data and password is not None:
            err.clear()
            await process.write(password.encode(errors="surrogateescape") + b"\n")
            answered = await process.until(has_answered)
        if PROMPT in err.data or (not answered and wants_password(err.text())):
            raise _PasswordNeeded(
                f"sudo on {self.host} needs a password: run this in a terminal, use --sudo-password-stdin, "
                "give the user NOPASSWD in sudoers, or log in as root"
            )
        if not answered:
            raise Unreachable(explain(self.host, err.text()))
        out.clear()
        err.clear()

    async def _finish(self, process: SshProcess, line: bytes, source: BinaryIO, seconds: float) -> Result:
        note = ""
        try:
            async with asyncio.timeout(seconds):
                piece = line
                while piece and await process.write(piece):
                    piece = source.read(_PIECE_BYTES)
                process.end_input()
                await process.wait()
        except TimeoutError:
            note = f"a command on {self.host} did not end within {seconds:g} seconds\n"
        out = process.out.text()
        code = TIMED_OUT if note else exit_code(out)
        if code is None:
            raise Unreachable(
                f"the connection to {self.host} was lost during a command: check that it is up, and try again"
            )
        return Result(code, own_output(out), own_output(process.err.text()) + note)


def _opened(stdin: bytes | Path) -> BinaryIO:
    try:
        return stdin.open("rb") if isinstance(stdin, Path) else io.BytesIO(stdin)
    except OSError as error:
        raise OrchestraError(f"cannot read {error.filename}: {error.strerror}") from error


class Ssh:
    """Owns the SSH connections to the hosts of a fleet, and closes them when its block ends.

    `config` is a file for `ssh -F`. `password` asks the user for a sudo password: it is called with a prompt,
    in a thread of its own.
    """

    def __init__(self, config: str = "", password: Callable[[str], str] | None = None) -> None:
        self._config = config
        self._passwords = Passwords(password) if password else None
        self._logins = asyncio.Semaphore(_LOGINS_MAX)
        self._shells: dict[tuple[str, ...], Shell] = {}
        self._exits = AsyncExitStack()

    async def __aenter__(self) -> Self:
        # Each host takes six descriptors or more, and macOS allows 256 at first.
        raise_open_files_limit()
        parent = None if IS_WINDOWS or len(tempfile.gettempdir()) <= _FOLDER_LENGTH_MAX else "/tmp"
        self._sockets = Path(tempfile.mkdtemp(prefix="orchestra-ssh-", dir=parent))
        self._exits.callback(shutil.rmtree, self._sockets)
        return self

    async def __aexit__(self, *_: object) -> None:
        await self._exits.aclose()

    def shell(self, host: Host) -> Shell:
        """Returns the Shell of a host. Hosts that are reached in the same way share one."""
        key = (str(host), *host.ssh_options)
        if key not in self._shells:
            connection = _Connection(host, self._config, self._sockets / str(len(self._shells)), self._logins)
            self._exits.push_async_callback(connection.close)
            self._shells[key] = Shell(host, connection, self._passwords)
        return self._shells[key]
