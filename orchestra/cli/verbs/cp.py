"""Implements `orchestra cp`, which copies files and directories to and from containers.

Like `kubectl cp`, it runs `tar` in the container through exec. Local packing and unpacking are blocking, so
they run in a thread.
"""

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
from orchestra.cli.pods.blocking_streams import BlockingStream, run_with_input, thread_safe_warn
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
    # The pod's namespace, or "" for the one that --namespace or the current context selects.
    namespace: str = ""


def parse_path(word: str) -> CopyPath:
    """Parses `/tmp/a`, `web-1:/tmp/a` or `NAMESPACE/web-1:/tmp/a`. Raises: UsageError."""
    prefix, colon, path = word.partition(":")
    # On Windows, `C:` is a drive. So a pod with a one-letter name must be written with its namespace there.
    is_windows_path = IS_WINDOWS and (len(prefix) == 1 or "\\" in prefix)
    if not colon or prefix.startswith((".", "/")) or is_windows_path or os.path.exists(word):
        return CopyPath(word)
    namespace, slash, pod = prefix.rpartition("/")
    if not pod or not path or "/" in namespace or (slash and not namespace):
        raise UsageError(f'invalid path "{word}": expected [[NAMESPACE/]POD:]PATH')
    return CopyPath(path, pod, namespace)


class _ContainerCommands:
    """Runs the commands that cp needs in a container."""

    def __init__(self, session: Session, pod: core.Pod, container: str) -> None:
        self._session = session
        self._pod = pod
        self._container = container

    def tar(self, *arguments: str, stdin: bool = False) -> Exchange:
        """Runs tar, with variables that make GNU tar archive sparse files compactly and print English."""
        return self._exec("env", "TAR_OPTIONS=--sparse", "LC_MESSAGES=C", "tar", *arguments, stdin=stdin)

    def _exec(self, *arguments: str, stdin: bool = False) -> Exchange:
        metadata = self._pod.metadata
        return self._session.client.exec(
            metadata.namespace, metadata.name, arguments, container=self._container, stdin=stdin
        )

    async def test(self, *arguments: str) -> bool:
        """Runs `test` with these arguments in the container, and returns whether it succeeded."""
        async with self._exec("test", *arguments) as command:
            return (await command.communicate()).exit_code == 0

    def overwrite(self, path: str) -> Exchange:
        """Starts a command that writes its standard input to a file, which may be a device or a pipe."""
        return self._exec("sh", "-c", 'cat > "$1"', "sh", path, stdin=True)

    async def real_path(self, path: str) -> str:
        """Returns a path in the container with its symbolic links resolved, or unchanged if that fails."""
        async with self._exec("readlink", "-f", path) as command:
            result = await command.communicate()
        return path if result.exit_code else result.stdout.decode(errors="surrogateescape").removesuffix("\n")

    async def has_gnu_tar(self) -> bool:
        """Whether the container has GNU tar. Sparse files are uploaded in a sparse format only if it does."""
        async with self._exec("tar", "--version") as command:
            return b"GNU tar" in (await command.communicate()).stdout


async def _upload(session: Session, source: Path, container: _ContainerCommands, path: str) -> None:
    if not source.exists():
        if source.is_symlink():
            raise OrchestraError(f"{source} is a link to {source.readlink()}, which does not exist")
        raise OrchestraError(f"{source} doesn't exist in local filesystem")
    if path.endswith("/") or await container.test("-d", path):
        path = posixpath.join(path, source.resolve().name if source.name in ("", "..") else source.name)
    # tar would replace a symbolic link, a device or a pipe with a regular file. So links are resolved first,
    # and special files are written with `cat`.
    real_target, is_special_file, has_gnu_tar = await asyncio.gather(
        container.real_path(path),
        container.test("-e", path, "-a", "!", "-f", path, "-a", "!", "-d", path),
        container.has_gnu_tar(),
    )
    # If the source argument itself is a symbolic link, its target is copied.
    source = source.resolve() if source.is_file() or source.is_dir() else source
    if is_special_file or not (source.is_file() or source.is_dir()):
        if source.is_dir():
            raise OrchestraError(
                f"{path} is not a directory in the container: only a file can be copied to it"
            )
        await run_with_input(container.overwrite(real_target), lambda stream: _write_file_to(source, stream))
        return
    folder, name = posixpath.split(posixpath.normpath(real_target))
    tar_flags = ["--no-same-permissions", "--no-same-owner", "-m"] if session.options.no_preserve else ["-p"]
    unpacking = container.tar(*tar_flags, "-xf", "-", "-C", folder or ".", stdin=True)
    warn = thread_safe_warn(session)
    await run_with_input(unpacking, lambda stream: pack(source, name, stream, warn, holes=has_gnu_tar))


def _write_file_to(source: Path, stream: BlockingStream) -> None:
    with source.open("rb") as file:
        while data := file.read(BLOCK_BYTES):
            stream.write(data)


async def _download(session: Session, container: _ContainerCommands, path: str, target: Path) -> None:
    folder, name = posixpath.split(posixpath.normpath(path))
    name = name or "."
    if target.is_dir() and name not in (".", ".."):
        target = target / name
    if not target.parent.is_dir():
        raise OrchestraError(f"{target.parent} is not a local directory")
    if name not in (".", ".."):
        folder, name = posixpath.split(await container.real_path(path))
    async with container.tar("-cf", "-", "-C", folder or ".", "--", name) as exchange:
        stream = BlockingStream(exchange)
        warn = thread_safe_warn(session)
        entry_count = await in_daemon_thread(lambda: _unpack(stream, name, target, warn))
        await stream.finish()
    if not entry_count:
        raise OrchestraError(f"{path}: the container sent no data")


def _unpack(stream: BlockingStream, name: str, target: Path, warn: Callable[[str], None]) -> int:
    """Unpacks the archive's entries below `name` to `target`, and returns their number."""
    import tarfile

    try:
        return unpack(stream, name, target, warn)
    except tarfile.ReadError:
        # The archive is incomplete: finish() raises the error of the container's tar.
        return 0


async def _cp(session: Session) -> int:
    if len(session.arguments) != 2:
        raise UsageError("source and destination are required")
    source, target = map(parse_path, session.arguments)
    if bool(source.pod) == bool(target.pod):
        raise UsageError("one of source and destination must be in a pod (POD:PATH), the other one local")
    remote = source if source.pod else target
    if remote.namespace:
        if session.settings.is_namespace_explicit and session.namespace != remote.namespace:
            raise UsageError(f'--namespace is "{session.namespace}", but the path is in "{remote.namespace}"')
        session.settings = session.settings._replace(namespace=remote.namespace)
    try:
        pod, _ = await pod_named(session, remote.pod)
    except NotFound as error:
        # In `deploy/web:/tmp`, the user probably means the Deployment `web`, but `deploy` is parsed as a
        # namespace. Explain that if the supposed namespace is the name or short name of a built-in kind.
        if kind_named(remote.namespace) is None:
            raise
        raise OrchestraError(
            f'{error.message}: "{remote.namespace}/{remote.pod}" is the pod "{remote.pod}" in the namespace '
            f'"{remote.namespace}"; name one pod'
        ) from None
    container = _ContainerCommands(session, pod, container_named(session, pod, session.options.container))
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
            Flag("container", "The container's name.", short="c"),
            Flag(
                "no-preserve", "Do not preserve owner, permissions and times in the container.", type="bool"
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
