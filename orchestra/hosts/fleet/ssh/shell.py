"""Runs shell scripts on hosts with the system's ssh, over one shared connection for each host.

`SshPool` owns the connections, and gives out a `RemoteShell` for each host. A "session" here is SSH's term
for one command on a connection. A host that is this machine itself (`is_local`) gets the same scripts in a
subprocess, without SSH. `script.py` describes the protocol.
"""

import asyncio
import io
import shutil
import tempfile
from collections.abc import Callable, Iterator
from contextlib import AsyncExitStack, closing, contextmanager
from dataclasses import dataclass
from pathlib import Path
from typing import Self

from orchestra.base.errors import OrchestraError
from orchestra.base.system.open_files_limit import raise_open_files_limit
from orchestra.base.system.portability import IS_WINDOWS
from orchestra.hosts.fleet.inventory.hosts import InventoryHost
from orchestra.hosts.fleet.ssh.errors import explain_ssh_failure, last_lines, wants_password
from orchestra.hosts.fleet.ssh.passwords import SudoPasswords
from orchestra.hosts.fleet.ssh.process import SshProcess
from orchestra.hosts.fleet.ssh.script import (
    PROMPT,
    READY,
    exit_code,
    login_command,
    script_line,
    script_output,
)
from orchestra.hosts.fleet.ssh.shared_input import SharedInput

# The exit code of a script that took too long, as with timeout(1).
TIMED_OUT = 124
# ssh uses the first value that it gets for an option. So these options, which must not be overridden, come
# first. Then come a host's own options, then the keepalive options, and last ssh's configuration files.
_REQUIRED_OPTIONS = (
    "-T", "-x", "-oBatchMode=yes", "-oControlPersist=no", "-oRemoteCommand=none", "-oLogLevel=ERROR",
    "-oClearAllForwardings=yes", "-oPermitLocalCommand=no",
)  # fmt: skip
_KEEPALIVE_OPTIONS = ("-oServerAliveInterval=2", "-oServerAliveCountMax=4")
# Options that are added only if the user's configuration leaves them at ssh's default. Each key is the line
# that `ssh -G` prints for that default.
_DEFAULT_OVERRIDES = {
    "stricthostkeychecking ask": "-oStrictHostKeyChecking=accept-new",
    "connecttimeout none": "-oConnectTimeout=10",
}
# How long connecting and logging in may take.
_LOGIN_SECONDS = 60.0
# By default sshd allows ten sessions on a connection, and ten concurrent logins. The limit on logins covers
# all hosts together, because they may all be reached through one jump host.
_SESSIONS_MAX = 8
_LOGINS_MAX = 8
_PASSWORD_TRIES = 3
# If the path of the system's temporary folder is longer than this, the control sockets go into /tmp. The path
# of a Unix socket is limited to about 100 bytes, and must also hold a subfolder, the socket's name, and a
# suffix of 17 bytes that ssh adds while it creates the socket.
_TEMP_PATH_LENGTH_MAX = 50


@dataclass(frozen=True)
class ScriptResult:
    """The exit code and the output of a script."""

    code: int
    # Standard output and standard error, each cut to its last 4 MiB.
    out: str
    err: str


class Unreachable(OrchestraError):
    """No script can be started on a host, or the connection was lost while one ran."""


class CommandFailed(OrchestraError):
    """A script ended with an exit code other than 0."""

    def __init__(self, host: InventoryHost, result: ScriptResult) -> None:
        output = last_lines(result.err.strip() or result.out, count=20).removeprefix("error: ")
        super().__init__(output or f"a command on {host} ended with code {result.code}")
        self.result = result


class _PasswordNeeded(Unreachable):
    """sudo needs a password, and was given none or a wrong one."""


class _Connection:
    """The shared SSH connection to one host: an OpenSSH ControlMaster.

    The ControlMaster runs a remote shell that only waits for input. When this Python process exits, that
    input ends, and so does the connection. OpenSSH for Windows cannot share a connection, so there each
    session logs in separately.
    """

    def __init__(self, host: InventoryHost, config: str, socket: Path, logins: asyncio.Semaphore) -> None:
        self._host = host
        self._socket = socket
        self._logins = logins
        self._options = list(_REQUIRED_OPTIONS)
        if config:
            self._options += ["-F", config]
        if host.user:
            self._options += ["-l", host.user]
        if host.port:
            self._options += ["-p", str(host.port)]
        # ssh expands "%" in the path of the control socket.
        control_path = "none" if IS_WINDOWS else str(socket).replace("%", "%%")
        self._options += [*host.ssh_options, *_KEEPALIVE_OPTIONS, "-S", control_path]
        # The options that replace ssh's defaults for this host, or None before they have been determined.
        self._default_overrides: list[str] | None = None
        # As `RemoteShell.destination`.
        self.destination = (host.target, host.port or 22)
        self._control_master: SshProcess | None = None
        self._opening = asyncio.Lock()

    async def session(self, command: str) -> SshProcess:
        """Starts a command on the host, and opens the ControlMaster first if there is none.

        If the ControlMaster's connection is broken, as after a reboot of the host, ssh logs in separately.
        """
        if IS_WINDOWS:
            async with self._logins:
                return await self._open("-oControlMaster=no", command)
        async with self._opening:
            if self._control_master is None or self._control_master.has_exited:
                await self.close()
                async with self._logins:
                    self._control_master = await self._open_control_master()
        return await self._ssh("-oControlMaster=no", command)

    async def close(self) -> None:
        control_master, self._control_master = self._control_master, None
        if control_master is not None:
            await control_master.close()
        self._socket.unlink(missing_ok=True)

    async def _ssh(self, first_option: str, command: str) -> SshProcess:
        options = [first_option, *self._options, *(self._default_overrides or ())]
        return await SshProcess.start([*options, "--", self._host.target, command])

    async def _open(self, control_master_option: str, command: str) -> SshProcess:
        """Logs in, and returns when the host has started the command or ssh has ended."""
        async with AsyncExitStack() as on_failure, asyncio.timeout(_LOGIN_SECONDS):
            if self._default_overrides is None:
                self._default_overrides = await self._read_default_overrides()
            process = await self._ssh(control_master_option, command)
            on_failure.push_async_callback(process.close)
            await process.wait_until(lambda: READY in process.out.data or PROMPT in process.err.data)
            on_failure.pop_all()
        return process

    async def _open_control_master(self) -> SshProcess:
        control_master = await self._open("-oControlMaster=yes", login_command(root=False))
        if READY not in control_master.out.data:
            await control_master.close()
            raise Unreachable(
                explain_ssh_failure(self._host, control_master.out.text() + control_master.err.text())
            )
        return control_master

    async def _read_default_overrides(self) -> list[str]:
        """Asks ssh for its effective configuration, and returns the options that replace its defaults."""
        process = await self._ssh("-G", command="true")
        try:
            if await process.wait():
                raise Unreachable(explain_ssh_failure(self._host, process.err.text()))
        finally:
            await process.close()
        lines = process.out.text().splitlines()
        options = dict(line.partition(" ")[::2] for line in lines)
        if "hostname" in options and options.get("port", "").isdecimal():
            self.destination = (options["hostname"], int(options["port"]))
        return [_DEFAULT_OVERRIDES[line] for line in lines if line in _DEFAULT_OVERRIDES]


class _LocalConnection:
    """Takes the place of an SSH connection for the machine on which this process runs."""

    destination = ("", 0)

    async def session(self, command: str) -> SshProcess:
        return await SshProcess.start_locally(command)


class RemoteShell:
    """Runs scripts on one host, also several at a time. It connects, and reconnects, on demand."""

    def __init__(
        self, host: InventoryHost, connection: _Connection | _LocalConnection, passwords: SudoPasswords | None
    ) -> None:
        self.host = host
        # The time limit of a script that is given none.
        self.default_seconds = 120.0
        self._connection = connection
        self._passwords = passwords
        # The sudo password that this host has accepted, if it needs one.
        self._password: str | None = None
        # The passwords that this host has refused. One that the user types again is listed again.
        self._refused: list[str] = []
        self._sessions = asyncio.Semaphore(_SESSIONS_MAX)
        # Held while passwords are tried.
        self._password_lock = asyncio.Lock()

    @property
    def destination(self) -> tuple[str, int]:
        """The host name and the port that ssh dials, after its configuration. It is known after a login."""
        return self._connection.destination

    async def run(
        self,
        script: str,
        *args: str,
        stdin: bytes | Path | SharedInput = b"",
        root: bool = True,
        seconds: float | None = None,
        check: bool = True,
    ) -> ScriptResult:
        """Runs `sh -c script` on the host, with `args` as $1 and so on. It never retries the script.

        Secrets belong in `stdin`, because ps shows arguments. The timeout `seconds` counts from the script's
        start, and a script that takes longer gets the exit code TIMED_OUT. A script that starts a background
        process must redirect its stdout and stderr, or else ssh waits for that process too.

        Raises: Unreachable; CommandFailed, with `check`.
        """
        seconds = self.default_seconds if seconds is None else seconds
        line = script_line(script, args, seconds)
        async with self._sessions:
            with _open_input(stdin) as source:
                process = await (self._start_as_root() if root else self._start(root=False, password=None))
                try:
                    result = await self._run_script(process, line, source, seconds)
                finally:
                    await process.close()
        if check and result.code:
            raise CommandFailed(self.host, result)
        return result

    async def _start_as_root(self) -> SshProcess:
        tried = self._password
        try:
            return await self._start(root=True, password=tried)
        except _PasswordNeeded:
            if self._passwords is None:
                raise
        # Passwords are tried one at a time, and only a few, because wrong ones can lock an account.
        async with self._password_lock:
            if self._password is not None and self._password != tried:
                # Another session has found the password meanwhile.
                return await self._start(root=True, password=self._password)
            if self._password is not None:
                # The password that used to work has been changed.
                self._refused = [self._password]
                self._password = None
            return await self._try_passwords(self._passwords)

    async def _try_passwords(self, passwords: SudoPasswords) -> SshProcess:
        while len(self._refused) < _PASSWORD_TRIES:
            password = await passwords.next_for(str(self.host), self._refused)
            # If the user types a refused password again, that counts as a try, but it is not sent.
            if password not in self._refused:
                try:
                    process = await self._start(root=True, password=password)
                except _PasswordNeeded:
                    pass
                else:
                    self._password = password
                    passwords.record_accepted(password)
                    return process
            self._refused.append(password)
        raise Unreachable(f"sudo on {self.host} refuses the password: check it there with `sudo true`")

    async def _start(self, *, root: bool, password: str | None) -> SshProcess:
        """Starts a session, and returns it when its shell waits for a script."""
        command = login_command(root=root, has_password=password is not None)
        async with AsyncExitStack() as on_failure:
            try:
                process = await self._connection.session(command)
                on_failure.push_async_callback(process.close)
                async with asyncio.timeout(_LOGIN_SECONDS):
                    await self._log_in(process, password)
            except TimeoutError:
                raise Unreachable(
                    explain_ssh_failure(self.host, f"no shell after {_LOGIN_SECONDS:g} seconds")
                ) from None
            on_failure.pop_all()
        return process

    async def _log_in(self, process: SshProcess, password: str | None) -> None:
        """Answers sudo's prompt if there is one, waits for the shell, and discards the login's output."""
        out = process.out
        err = process.err

        def has_answered() -> bool:
            return PROMPT in err.data or (READY in out.data and READY in err.data)

        answered = await process.wait_until(has_answered)
        if PROMPT in err.data and password is not None:
            err.clear()
            await process.write(password.encode(errors="surrogateescape") + b"\n")
            answered = await process.wait_until(has_answered)
        # PROMPT is in the output now if there was no password to send, or if sudo asked again after a wrong
        # one. sudo may also exit with an error about the password.
        if PROMPT in err.data or (not answered and wants_password(err.text())):
            raise _PasswordNeeded(
                f"sudo on {self.host} needs a password: run this in a terminal, use --sudo-password-stdin, "
                "give the user NOPASSWD in sudoers, or log in as root"
            )
        if not answered:
            raise Unreachable(explain_ssh_failure(self.host, err.text()))
        out.clear()
        err.clear()

    async def _run_script(
        self, process: SshProcess, line: bytes, source: SharedInput, seconds: float
    ) -> ScriptResult:
        """Sends the script's line and then its standard input to a waiting shell, and returns the result."""
        timeout_note = ""
        sending = asyncio.create_task(_send(process, line, source))
        exiting = asyncio.create_task(process.wait_until(lambda: process.has_exited))
        try:
            async with asyncio.timeout(seconds):
                # A script may end without reading its input, which may never end.
                done, _ = await asyncio.wait((sending, exiting), return_when=asyncio.FIRST_COMPLETED)
                if sending in done:
                    sending.result()
                process.end_input()
                await process.wait()
        except TimeoutError:
            timeout_note = f"a command on {self.host} did not end within {seconds:g} seconds\n"
        finally:
            sending.cancel()
            exiting.cancel()
        out = process.out.text()
        code = TIMED_OUT if timeout_note else exit_code(out)
        if code is None:
            raise Unreachable(
                f"the connection to {self.host} was lost during a command: check that it is up, and try again"
            )
        return ScriptResult(code, script_output(out), script_output(process.err.text()) + timeout_note)


async def _send(process: SshProcess, line: bytes, source: SharedInput) -> None:
    await process.write(line)
    async for chunk in source.chunks():
        if not await process.write(chunk):
            return


@contextmanager
def _open_input(stdin: bytes | Path | SharedInput) -> Iterator[SharedInput]:
    if isinstance(stdin, SharedInput):
        yield stdin
        return
    try:
        file = stdin.open("rb") if isinstance(stdin, Path) else io.BytesIO(stdin)
    except OSError as error:
        raise OrchestraError(f"cannot read {error.filename}: {error.strerror}") from error
    with closing(SharedInput(file)) as source:
        yield source


class SshPool:
    """Owns the SSH connections to a set of hosts. It is an async context manager that closes them on exit.

    `config` is a file for `ssh -F`. `ask_password` asks the user for a sudo password: it is called with a
    prompt, in a separate thread.
    """

    def __init__(self, config: str = "", ask_password: Callable[[str], str] | None = None) -> None:
        self._config = config
        self._passwords = SudoPasswords(ask_password) if ask_password else None
        self._logins = asyncio.Semaphore(_LOGINS_MAX)
        self._shells: dict[tuple[str, ...], RemoteShell] = {}
        self._exit_stack = AsyncExitStack()

    async def __aenter__(self) -> Self:
        # Each host takes six file descriptors or more, and macOS's default limit is 256.
        raise_open_files_limit()
        parent = None if IS_WINDOWS or len(tempfile.gettempdir()) <= _TEMP_PATH_LENGTH_MAX else "/tmp"
        self._socket_folder = Path(tempfile.mkdtemp(prefix="orchestra-ssh-", dir=parent))
        self._exit_stack.callback(shutil.rmtree, self._socket_folder)
        return self

    async def __aexit__(self, *_: object) -> None:
        await self._exit_stack.aclose()

    def shell(self, host: InventoryHost) -> RemoteShell:
        """Returns a host's shell. Hosts with the same user, target, port and ssh options share one."""
        if host.is_local:
            return RemoteShell(host, _LocalConnection(), self._passwords)
        key = (str(host), *host.ssh_options)
        if key not in self._shells:
            connection = _Connection(
                host, self._config, self._socket_folder / str(len(self._shells)), self._logins
            )
            self._exit_stack.push_async_callback(connection.close)
            self._shells[key] = RemoteShell(host, connection, self._passwords)
        return self._shells[key]
