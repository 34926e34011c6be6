"""Implements `orchestra compose cp`. The agent packs and unpacks the files, so the image needs no tar."""

import os
import shutil
import sys
import tarfile
from collections.abc import Callable
from pathlib import Path

from orchestra.aio.waiting import in_daemon_thread
from orchestra.base.errors import BadRequest, OrchestraError, UsageError
from orchestra.base.system.portability import IS_WINDOWS
from orchestra.cli.pods.archives import BLOCK_BYTES, pack, unpack
from orchestra.cli.pods.blocking_streams import BlockingStream, run_with_input, thread_safe_warn
from orchestra.cli.session import Session
from orchestra.cli.standard_output import ByteWriter
from orchestra.client import Exchange
from orchestra.features.compose.commands.projects import find_project, progress_of
from orchestra.features.compose.containers import ServiceContainer
from orchestra.objects.pods.isolation import COPY_COMMAND
from orchestra.objects.pods.lifecycle.copies import CONTENTS, ROOT, FileType, required_type, source_name


def split_service(word: str) -> tuple[str, str]:
    """Splits `web:/tmp` into the service and the path. The service of a local path is ""."""
    service, colon, path = word.partition(":")
    is_drive = IS_WINDOWS and os.path.isabs(word)
    return ("", word) if not colon or is_drive or service.startswith((".", "/")) else (service, path)


async def run_cp(session: Session) -> int:
    options = session.options
    if len(session.arguments) != 2:
        raise UsageError("name a source and a destination, as in: orchestra compose cp web:/etc/nginx .")
    (source_service, source), (target_service, target) = map(split_service, session.arguments)
    if bool(source_service) == bool(target_service):
        raise UsageError("exactly one of the source and the destination must be SERVICE:PATH")
    if not source or not target:
        raise UsageError("a path may not be empty")
    service = source_service or target_service
    deployed, _ = await find_project(session, [service])
    containers = [
        each
        for each in await deployed.containers([service])
        if options.index in (0, each.number)
        and each.state != "removing"
        and (options.all or not each.is_one_off)
    ]
    if not containers:
        which = f" number {options.index}" if options.index else ""
        raise OrchestraError(f'the service "{service}" has no container{which}')
    if source == "-" and not source_service and len(containers) > 1:
        raise UsageError(
            f"standard input can be copied to only one of the containers of {service}: add --index"
        )
    containers = containers[:1] if source_service else containers
    progress = progress_of(session)
    for container in containers:
        try:
            if source_service:
                await _download(session, container, source, target)
            else:
                await _upload(session, container, source, target)
        except BadRequest as error:
            raise OrchestraError(f"{container.title}: {error.message}") from None
        progress.say(f"Container {container.title}  Copied {' to '.join(session.arguments)}")
    return 0


def _start(session: Session, container: ServiceContainer, *arguments: str) -> Exchange:
    metadata = container.pod.metadata
    return session.client.exec(
        metadata.namespace,
        metadata.name,
        [COPY_COMMAND, *arguments],
        container=container.spec.name,
        stdin=arguments[0] != "get",
    )


async def _upload(session: Session, container: ServiceContainer, source: str, target: str) -> None:
    write: Callable[[BlockingStream], None]
    if source == "-":
        arguments = ["extract", target]

        def write(stream: BlockingStream) -> None:
            shutil.copyfileobj(sys.stdin.buffer, stream, BLOCK_BYTES)

    else:
        text = source.replace(os.sep, "/")
        name = source_name(text)
        means_directory = name == CONTENTS or text.endswith("/")
        path = Path(os.path.realpath(source) if session.options.follow_link or means_directory else source)
        is_directory = path.is_dir() and not path.is_symlink()
        if not os.path.lexists(path) or (means_directory and not is_directory):
            raise OrchestraError(
                f"there is no {'directory' if means_directory else 'file or directory'} {source}"
            )
        arguments = ["put", target, name, "directory" if is_directory else "file"]
        warn = thread_safe_warn(session)

        def write(stream: BlockingStream) -> None:
            pack(path, ROOT, stream, warn)

    _print_warnings(session, await run_with_input(_start(session, container, *arguments), write))


async def _download(session: Session, container: ServiceContainer, source: str, target: str) -> None:
    name = source_name(source)
    path = Path(target)
    found: FileType = "directory" if path.is_dir() else "file" if path.exists() else "missing"
    required = "any" if target == "-" else required_type(target.replace(os.sep, "/"), found)
    if found == "directory" and name != CONTENTS:
        path /= name
    elif not path.parent.is_dir():
        raise OrchestraError(f"there is no directory {path.parent}")
    links = "follow" if session.options.follow_link else "links"
    async with _start(session, container, "get", source, links, required) as exchange:
        stream = BlockingStream(exchange)
        if target == "-":
            out = ByteWriter(session.out)
            while data := await stream.read_next_chunk():
                out.write(data)
        else:
            warn = thread_safe_warn(session)
            try:
                await in_daemon_thread(lambda: unpack(stream, name, path, warn))
            except tarfile.ReadError:
                # The agent's error says why the archive is incomplete.
                await stream.finish()
                raise OrchestraError(
                    f"the connection to {container.title} has ended before the copy"
                ) from None
        await stream.finish()
    _print_warnings(session, stream)


def _print_warnings(session: Session, stream: BlockingStream) -> None:
    session.warn_all(f"warning: {line}" for line in stream.errors.decode(errors="replace").splitlines())
