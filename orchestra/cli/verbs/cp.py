"""`orchestra cp` copies files and directories to and from containers with the container's tar."""

import asyncio
import os
import posixpath
from collections.abc import Callable
from pathlib import Path
from typing import NamedTuple

from orchestra.aio.waiting import in_daemon_thread
from orchestra.base.errors import BadRequest, NotFound, OrchestraError, UsageError
from orchestra.base.system.portability import IS_WINDOWS
from orchestra.cli.command import Command
from orchestra.cli.flags import Flag
from orchestra.cli.pods.archives import BLOCK_BYTES, pack, unpack
from orchestra.cli.pods.pod_arguments import container_named, pod_named
from orchestra.cli.session import Session
from orchestra.client import Exchange
from orchestra.objects.kinds import kind_named
from orchestra.pb import core


class CopyPath(NamedTuple):
    """A path on this machine or in a pod."""

    path: str
    # The pod's name, or "" for a path on this machine.
    pod: str = ""
    # The pod's namespace, or "" for that of the command.
    namespace: str = ""


def parse_path(word: str) -> CopyPath:
    """Parses `/tmp/a`, `web-1:/tmp/a` or `space/web-1:/tmp/a`. Raises: UsageError."""
    before, colon, path = word.partition(":")
    # On Windows, a pod whose name is one letter needs its namespace before it.
    is_of_windows = IS_WINDOWS and (len(before) == 1 or "\\" in before)
    if not colon or before.startswith((".", "/")) or is_of_windows or os.path.exists(word):
        return CopyPath(word)
    namespace, slash, pod = before.rpartition("/")
    if not pod or not path or "/" in namespace or (slash and not namespace):
        raise UsageError(f'invalid path "{word}": expected [[NAMESPACE/]POD:]PATH')
    return CopyPath(path, pod, namespace)


class _Over(OrchestraError):
    """The tar in the container has ended before all data was sent."""


def _lacks_only_owners(errors: str) -> bool:
    """Whether GNU tar has unpacked all files, and has failed only to give them their owners.

    The container may have no such user id, as on an ordinary user's node, or lack the capability CHOWN.
    """
    *problems, last = errors.split("\n")
    return (
        bool(problems)
        and last.endswith("Exiting with failure status due to previous errors")
        and all(": Cannot change ownership to uid " in line for line in problems)
    )


class _Pipe:
    """A blocking file interface to an exchange, for code in a thread."""

    def __init__(self, exchange: Exchange) -> None:
        self._exchange = exchange
        self._loop = asyncio.get_running_loop()
        self._rest = b""
        self.errors = bytearray()

    def write(self, data: bytes) -> int:
        if self._exchange.exit_code is not None:
            raise _Over
        asyncio.run_coroutine_threadsafe(self._exchange.send(data), self._loop).result()
        return len(data)

    def read(self, size: int) -> bytes:
        if not self._rest:
            self._rest = asyncio.run_coroutine_threadsafe(self._next(), self._loop).result()
        data, self._rest = self._rest[:size], self._rest[size:]
        return data

    async def _next(self) -> bytes:
        async for piece in self._exchange:
            self.errors += piece.stderr
            if piece.data:
                return piece.data
        return b""

    async def finish(self) -> None:
        """Reads to the end. Raises: OrchestraError if the command in the container failed."""
        while await self._next():
            pass
        output = self.errors.decode(errors="replace").strip()
        if self._exchange.exit_code and not _lacks_only_owners(output):
            raise OrchestraError(
                output or f"tar in the container ended with exit code {self._exchange.exit_code}"
            )


class _Container:
    """Runs the commands that cp needs in a container."""

    def __init__(self, session: Session, pod: core.Pod, container: str) -> None:
        self._session = session
        self._pod = pod
        self._container = container

    def tar(self, *words: str, stdin: bool = False) -> Exchange:
        """Runs tar. GNU tar keeps holes of sparse files."""
        return self._exec("env", "TAR_OPTIONS=--sparse", "LC_MESSAGES=C", "tar", *words, stdin=stdin)

    def _exec(self, *words: str, stdin: bool = False) -> Exchange:
        metadata = self._pod.metadata
        return self._session.client.exec(
            metadata.namespace, metadata.name, words, container=self._container, stdin=stdin
        )

    async def test(self, *words: str) -> bool:
        """The result of `test` in the container."""
        async with self._exec("test", *words) as command:
            return (await command.communicate()).exit_code == 0

    def overwrite(self, path: str) -> Exchange:
        """Writes standard input to an existing file."""
        return self._exec("sh", "-c", 'cat > "$1"', "sh", path, stdin=True)

    async def real_path(self, path: str) -> str:
        """Resolves links in the container. Each file of a ConfigMap volume is one."""
        async with self._exec("readlink", "-f", path) as command:
            ended = await command.communicate()
        return path if ended.exit_code else ended.stdout.decode(errors="surrogateescape").removesuffix("\n")

    async def knows_holes(self) -> bool:
        """Whether the container has GNU tar."""
        async with self._exec("tar", "--version") as command:
            return b"GNU tar" in (await command.communicate()).stdout


async def _upload(session: Session, source: Path, container: _Container, path: str) -> None:
    if not source.exists():
        if source.is_symlink():
            raise OrchestraError(f"{source} is a link to {source.readlink()}, which does not exist")
        raise OrchestraError(f"{source} doesn't exist in local filesystem")
    if path.endswith("/") or await container.test("-d", path):
        path = posixpath.join(path, source.resolve().name if source.name in ("", "..") else source.name)
    # tar would replace a link, a device or a pipe by the file.
    real, special, holes = await asyncio.gather(
        container.real_path(path),
        container.test("-e", path, "-a", "!", "-f", path, "-a", "!", "-d", path),
        container.knows_holes(),
    )
    # A link that is named on the line stands for its target.
    source = source.resolve() if source.is_file() or source.is_dir() else source
    if special or not (source.is_file() or source.is_dir()):
        if source.is_dir():
            raise OrchestraError(
                f"{path} is not a directory in the container: only a file can be copied to it"
            )
        await _send(container.overwrite(real), lambda pipe: _pour(source, pipe))
        return
    folder, name = posixpath.split(posixpath.normpath(real))
    words = ["--no-same-permissions", "--no-same-owner", "-m"] if session.options.no_preserve else ["-p"]
    unpacking = container.tar(*words, "-xf", "-", "-C", folder or ".", stdin=True)
    warn = _warner(session)
    await _send(unpacking, lambda pipe: pack(source, name, pipe, warn, holes=holes))


def _pour(source: Path, pipe: _Pipe) -> None:
    with source.open("rb") as file:
        while data := file.read(BLOCK_BYTES):
            pipe.write(data)


async def _send(command: Exchange, give: Callable[[_Pipe], None]) -> None:
    """Runs a command in the container. `give` writes its standard input, in a thread."""
    async with command as exchange:
        pipe = _Pipe(exchange)
        packing = asyncio.ensure_future(in_daemon_thread(lambda: give(pipe)))
        finishing = asyncio.ensure_future(pipe.finish())
        try:
            try:
                await packing
            except _Over:
                # finish() raises the error of the command.
                pass
            await exchange.end()
            await finishing
        finally:
            finishing.cancel()
            await asyncio.gather(packing, finishing, return_exceptions=True)


async def _download(session: Session, container: _Container, path: str, target: Path) -> None:
    folder, name = posixpath.split(posixpath.normpath(path))
    name = name or "."
    if target.is_dir() and name not in (".", ".."):
        target = target / name
    if not target.parent.is_dir():
        raise OrchestraError(f"{target.parent} is not a local directory")
    if name not in (".", ".."):
        folder, name = posixpath.split(await container.real_path(path))
    async with container.tar("-cf", "-", "-C", folder or ".", "--", name) as exchange:
        pipe = _Pipe(exchange)
        warn = _warner(session)
        found = await in_daemon_thread(lambda: _unpack(pipe, name, target, warn))
        await pipe.finish()
    if not found:
        raise OrchestraError(f"{path}: the container sent no data")


def _unpack(pipe: _Pipe, name: str, target: Path, warn: Callable[[str], None]) -> int:
    import tarfile

    try:
        return unpack(pipe, name, target, warn)
    except tarfile.ReadError:
        # The archive is incomplete: finish() raises the error of the container's tar.
        return 0


def _warner(session: Session) -> Callable[[str], None]:
    loop = asyncio.get_running_loop()

    def warn(line: str) -> None:
        loop.call_soon_threadsafe(session.warn, f"warning: {line}")

    return warn


async def _cp(session: Session) -> int:
    if len(session.words) != 2:
        raise UsageError("source and destination are required")
    source, target = map(parse_path, session.words)
    if bool(source.pod) == bool(target.pod):
        raise UsageError("one of source and destination must be in a pod (POD:PATH), the other one local")
    remote = source if source.pod else target
    if remote.namespace:
        session.settings = session.settings._replace(namespace=remote.namespace)
    try:
        pod, _ = await pod_named(session, remote.pod)
    except NotFound as error:
        if kind_named(remote.namespace) is None:
            raise
        raise OrchestraError(
            f'{error.message}: "{remote.namespace}/{remote.pod}" is the pod "{remote.pod}" in the namespace '
            f'"{remote.namespace}"; name one pod'
        ) from None
    container = _Container(session, pod, container_named(session, pod, session.options.container))
    try:
        if source.pod:
            await _download(session, container, source.path, Path(target.path))
        else:
            await _upload(session, Path(source.path), container, target.path)
    except BadRequest as error:
        if "executable file not found" not in error.message:
            raise
        raise OrchestraError(f"cp needs tar, test and env in the container: {error.message}") from None
    return 0


COMMANDS = (
    Command(
        "cp",
        "Copy files and directories to and from containers.",
        "(LOCAL POD:PATH | POD:PATH LOCAL) [-c CONTAINER]",
        (
            Flag("container", "The container's name.", "c"),
            Flag(
                "no-preserve", "Do not preserve owner, permissions and times in the container.", shape="bool"
            ),
        ),
        """
        # Copy a directory to a pod
        orchestra cp ./site web-5d4f8-x2x9p:/srv/site
        # Copy a file from a pod in another namespace
        orchestra cp shop/web-5d4f8-x2x9p:/var/log/app.log app.log
        """,
        _cp,
    ),
)
