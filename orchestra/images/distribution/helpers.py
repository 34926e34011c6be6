"""Runs Docker's credential helpers: the programs that `credHelpers` and `credsStore` of a config.json name.

Only the config.json of this process's user is read here. A pull secret has the same format, but comes from
the cluster, and must never make a node run a program.

Source: https://docs.docker.com/reference/cli/docker/login/#credential-helper-protocol
"""

import asyncio
import re
import shutil
from collections.abc import Callable
from typing import Final

from orchestra.aio.waiting import run_to_completion
from orchestra.images.distribution.endpoints import Login
from orchestra.images.distribution.errors import error_text_of
from orchestra.images.distribution.logins import canonical_host, user_credential_helper, user_logins
from orchestra.images.oci.documents import load_object, member
from orchestra.images.oci.errors import FormatError
from orchestra.images.oci.references import DOCKER_HUB

# `docker login` saves the credentials for Docker Hub under this name.
_DOCKER_HUB_KEY: Final = "https://index.docker.io/v1/"
# What a helper prints if it has no credentials for the registry.
_NOT_FOUND: Final = b"credentials not found in native keychain"
# With this user name, the secret is an identity token and not a password.
_IDENTITY_USER: Final = "<token>"
_OUTPUT_BYTES_MAX: Final = 1 << 20
# The timeout is long because a helper may prompt the user for the password of the system's keychain.
_TIMEOUT_S: Final = 30


async def saved_logins(host: str, repository: str, warn: Callable[[str], None]) -> list[Login]:
    """Returns this user's credentials for a repository: those of a helper, and then those in config.json.

    A damaged file or a failing helper is only reported to `warn`, so that a public image can still be pulled.
    """
    logins: list[Login] = []
    try:
        logins = user_logins(host, repository)
        if name := user_credential_helper(host):
            login = await _query_helper(name, host)
            # All fields are empty if the helper has no credentials.
            if any(login):
                logins = [login, *logins]
    except FormatError as error:
        warn(str(error))
    return logins


class _Output(asyncio.SubprocessProtocol):
    """Collects what a helper prints, up to a limit."""

    def __init__(self) -> None:
        # The output by file descriptor: 1 is stdout, and 2 is stderr.
        self.printed = {1: b"", 2: b""}
        self.stdout_closed = asyncio.Event()
        self.exited = asyncio.Event()

    def pipe_data_received(self, fd: int, data: bytes) -> None:
        # One extra byte is kept, so that parsing can tell that the output was too long.
        self.printed[fd] = (self.printed[fd] + data)[: _OUTPUT_BYTES_MAX + 1]

    def pipe_connection_lost(self, fd: int, exc: Exception | None) -> None:
        if fd == 1:
            self.stdout_closed.set()

    def process_exited(self) -> None:
        self.exited.set()


async def _query_helper(name: str, host: str) -> Login:
    """Returns a helper's credentials for a registry, which may be empty.

    Raises: FormatError if the helper is missing, fails or times out. The message never contains a secret.
    """
    program = f"docker-credential-{name}"
    path = shutil.which(program) if re.fullmatch(r"[\w.+-]+", name) else None
    if not path:
        raise FormatError(f"config.json names the credential helper {program!r:.100}, which is not on PATH")
    try:
        code, output = await _run(path, _DOCKER_HUB_KEY if canonical_host(host) == DOCKER_HUB else host)
    except TimeoutError:
        raise FormatError(f"{program} gives no credentials for {host} in {_TIMEOUT_S} s") from None
    except OSError as error:
        raise FormatError(f"cannot run {path}: {error.strerror}") from None
    answer = output.printed[1].strip()
    if code and answer == _NOT_FOUND:
        return Login()
    if code:
        # The protocol has helpers print errors to stdout. If stdout is empty, or is JSON and so may contain
        # the secret, stderr is reported instead.
        message = error_text_of(output.printed[2] if not answer or answer.startswith(b"{") else answer)
        raise FormatError(f"{program} has failed for {host}: {message or f'exit code {code}'}")
    try:
        fields = load_object(answer, what="its answer", bytes_max=_OUTPUT_BYTES_MAX)
        # Docker, like any Go program, matches JSON keys regardless of case.
        fields = {key.lower(): value for key, value in fields.items()}
        user = member(fields, "username", str)
        secret = member(fields, "secret", str)
    except FormatError:
        raise FormatError(f"{program} does not answer with Username and Secret in JSON") from None
    return Login(identity_token=secret) if user == _IDENTITY_USER else Login(user, secret)


async def _run(path: str, registry: str) -> tuple[int | None, _Output]:
    """Runs a helper. It is killed when time is up, or if this is cancelled. Raises: OSError, TimeoutError."""
    process, output = await asyncio.get_running_loop().subprocess_exec(_Output, path, "get")
    try:
        stdin = process.get_pipe_transport(0)
        assert isinstance(stdin, asyncio.WriteTransport)
        stdin.write(registry.encode())
        stdin.close()
        async with asyncio.timeout(_TIMEOUT_S):
            await output.stdout_closed.wait()
            await output.exited.wait()
        return process.get_returncode(), output
    finally:
        process.close()
        await run_to_completion(output.exited.wait())
