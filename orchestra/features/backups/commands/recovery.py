"""Implements `orchestra backup list` and `backup restore`. The leader does the work."""

import asyncio
import os
import posixpath
import stat
import tarfile
import tempfile
import time
from collections.abc import AsyncIterator, Sequence
from pathlib import Path
from typing import Final, TypedDict

from orchestra.aio.waiting import clean_up_within, in_daemon_thread
from orchestra.base.errors import ApiError, NotFound, OrchestraError, UsageError
from orchestra.base.system.portability import IS_WINDOWS, file_name_for
from orchestra.base.units import NS_PER_SECOND
from orchestra.cli.pods.archives import unpack
from orchestra.cli.pods.blocking_streams import thread_safe_warn
from orchestra.cli.printing.sizes import size_text
from orchestra.cli.printing.structured import FORMATTERS
from orchestra.cli.printing.tables import plain_table
from orchestra.cli.printing.tabs import printable
from orchestra.cli.session import Session
from orchestra.cli.standard_output import ByteWriter
from orchestra.features.backups.commands.print_report import time_text
from orchestra.features.backups.commands.stored_backups import parse_moment
from orchestra.objects.printers.ages import human_duration
from orchestra.pb import recovery_v1_pb2 as pb

# The name in the archive of `Recovery.Read`.
_TOP: Final = "restored"
_WHOLE_SOURCE_FLAGS: Final = ("to", "to-namespace", "storage-class", "allow-empty", "force")
_PROGRESS_SECONDS: Final = 3.0
_CANCEL_SECONDS: Final = 5.0
Table = tuple[Sequence[str], list[list[str]]]


class _Selection(TypedDict):
    name: str
    path: str
    namespace: str
    at: int
    series: str


def _selection(session: Session) -> _Selection:
    if len(session.arguments) > 2 or "" in session.arguments:
        raise UsageError("expected [NAME [PATH]]")
    name, path, *_ = *session.arguments, "", ""
    at = max(parse_moment(session.options.at, time.time()), 1) if "at" in session.given_flags else 0
    namespace = session.namespace if "namespace" in session.given_flags else ""
    if not f"{name}{namespace}{session.options.series}".isprintable():
        raise UsageError("a name has characters that cannot be printed")
    return {"name": name, "path": path, "namespace": namespace, "at": at, "series": session.options.series}


async def list_backups(session: Session) -> int:
    options = session.options
    if options.output not in ("", "json", "yaml"):
        raise UsageError("--output must be 'yaml' or 'json'")
    selection = _selection(session)
    listing = await session.client.backups.list(**selection)
    session.warn_all(map(printable, listing.notes))
    now = session.now_ns() // NS_PER_SECOND
    if options.output:
        session.write(FORMATTERS[options.output](_listing_data(listing)))
        return 0
    if selection["path"]:
        columns, rows = _file_table(listing)
    elif selection["name"]:
        columns, rows = _version_table(listing, now)
    else:
        columns, rows = _source_table(listing)
    if rows:
        session.write(plain_table(columns, rows, headers=not options.no_headers))
    else:
        session.hint("The folder is empty." if selection["path"] else "No backups of such data were found.")
    return 0


async def restore(session: Session) -> int:
    selection = _selection(session)
    options = session.options
    is_download = "output" in session.given_flags
    if is_download or selection["path"]:
        for flag in (each for each in _WHOLE_SOURCE_FLAGS if each in session.given_flags):
            raise UsageError(f"--{flag} is for whole volumes, and cannot go with a PATH or --output")
    if is_download:
        if not selection["name"] or not options.output:
            raise UsageError("--output needs a NAME, and a path on this computer or -")
        await _download(session, selection, options.output)
        return 0
    calls = session.client.backups
    started = await calls.start_restore(
        **selection,
        to_namespace=options.to_namespace,
        to_node=options.to,
        storage_class=options.storage_class,
        allow_empty=options.allow_empty,
        force=options.force,
    )
    shown = ""
    shown_at = time.monotonic()

    def show(run: pb.Run) -> None:
        nonlocal shown, shown_at
        for line in run.lines:
            text = "\n".join(map(printable, line.text.splitlines()))
            (session.warn if line.is_remark else session.print_line)(text)
        step = _step_text(run.step)
        if step and step != shown and time.monotonic() > shown_at + _PROGRESS_SECONDS:
            shown = step
            shown_at = time.monotonic()
            session.hint(f"  {step}")

    try:
        return 1 if (await calls.wait_for_restore(started, show)).has_failed else 0
    except NotFound:
        raise OrchestraError("the leading master has changed, which ends a restore: run this again") from None
    except asyncio.CancelledError:
        try:
            await clean_up_within(_CANCEL_SECONDS, calls.cancel_restore(started))
        except (ApiError, TimeoutError):
            session.warn("No master answers, so the restore may go on.")
        raise


class _Archive:
    """Lets another thread read the archive of `Recovery.Read`."""

    def __init__(self, session: Session, chunks: AsyncIterator[pb.Chunk]) -> None:
        self._session = session
        self._chunks = chunks
        self._loop = asyncio.get_running_loop()
        self._pending = memoryview(b"")

    async def next_data(self) -> bytes:
        async for chunk in self._chunks:
            if chunk.note:
                self._session.warn(printable(chunk.note))
            if chunk.data:
                return chunk.data
        return b""

    def read(self, size: int) -> bytes:
        if not self._pending:
            self._pending = memoryview(
                asyncio.run_coroutine_threadsafe(self.next_data(), self._loop).result()
            )
        data = bytes(self._pending[:size])
        self._pending = self._pending[size:]
        return data


def _local_target(selection: _Selection, output: str) -> Path:
    target = Path(output)
    if target.is_dir():
        names = (posixpath.basename(posixpath.normpath(selection[each] or ".")) for each in ("path", "name"))
        target /= file_name_for(next((each for each in names if each not in ("", ".", "..")), _TOP))
    elif output.endswith(("/", os.sep)) or not target.parent.is_dir():
        raise OrchestraError(
            f"--output: there is no folder {output if target.parent.is_dir() else target.parent}"
        )
    if os.path.lexists(target):
        raise OrchestraError(f"{target} exists: name another --output")
    return target


def _print_file(archive: _Archive, out: ByteWriter) -> None:
    with tarfile.open(fileobj=archive, mode="r|") as members:  # type: ignore[call-overload]
        member = members.next()
        if member is None or not member.isreg():
            raise OrchestraError("only a file can be printed: give --output a path")
        content = members.extractfile(member)
        while data := content.read(1 << 20):
            out.write(data)


def rename_exclusively(draft: Path, target: Path) -> None:
    """Refuses a target that has appeared during the download."""
    try:
        # Elsewhere than on Windows, a rename replaces its target.
        if not IS_WINDOWS:
            if draft.is_dir() and not draft.is_symlink():
                target.mkdir()
            else:
                target.touch(exist_ok=False)
        draft.rename(target)
    except FileExistsError:
        raise OrchestraError(f"{target} exists by now: name another --output") from None


async def _download(session: Session, selection: _Selection, output: str) -> None:
    target = None if output == "-" else _local_target(selection, output)
    chunks = session.client.backups.read(**selection)
    archive = _Archive(session, chunks)
    if target is None:
        await in_daemon_thread(lambda: _print_file(archive, ByteWriter(session.out)))
        await archive.next_data()
        return
    warn = thread_safe_warn(session)
    # A part must not look like the whole.
    with tempfile.TemporaryDirectory(prefix=".orchestra-restoring-", dir=target.parent) as folder:
        draft = Path(folder, _TOP)
        await in_daemon_thread(
            lambda: unpack(archive, _TOP, draft, lambda text: warn(text.replace(str(draft), str(target))))
        )
        while await archive.next_data():
            pass
        if not os.path.lexists(draft):
            raise OrchestraError("that is neither a file nor a folder")
        rename_exclusively(draft, target)
    session.print_line(printable(f"Saved {os.fsencode(target).decode(errors='backslashreplace')}"))


def _step_text(step: pb.Step) -> str:
    text = printable(step.text)
    if step.total_bytes:
        return f"{text}: {size_text(step.done_bytes)} of {size_text(step.total_bytes)}"
    return text


def _source_table(listing: pb.Listing) -> Table:
    rows = []
    for source in listing.sources:
        versions = source.versions
        chosen = next((each for each in versions if each.is_chosen), versions[-1])
        names = source.namespace, printable(source.title), source.type
        times = time_text(versions[0].taken), time_text(chosen.taken)
        rows.append([*names, str(len(versions)), *times, size_text(chosen.size)])
    return ("NAMESPACE", "NAME", "TYPE", "BACKUPS", "OLDEST", "LAST GOOD", "SIZE"), rows


def _version_table(listing: pb.Listing, now: int) -> Table:
    rows = [
        [
            source.namespace,
            printable(source.title),
            time_text(each.taken),
            human_duration(max(now - each.taken, 0)),
            size_text(each.size),
            each.series,
            f"{each.state} (chosen)" if each.is_chosen else each.state,
        ]
        for source in listing.sources
        for each in source.versions
    ]
    return ("NAMESPACE", "NAME", "TAKEN", "AGE", "SIZE", "SERIES", "STATE"), rows


def _file_table(listing: pb.Listing) -> Table:
    rows = [
        [
            printable(source.title),
            time_text(version.taken),
            stat.filemode(file.mode),
            size_text(file.size) if stat.S_ISREG(file.mode) else "-",
            time_text(file.modified),
            printable(_path_text(file)) + ("/" if stat.S_ISDIR(file.mode) else ""),
        ]
        for source in listing.sources
        for version in source.versions
        for file in version.files
    ]
    return ("NAME", "BACKUP", "MODE", "SIZE", "MODIFIED", "PATH"), rows


def _path_text(file: pb.File) -> str:
    return file.path.decode(errors="backslashreplace")


def _listing_data(listing: pb.Listing) -> dict[str, object]:
    """Returns a listing for JSON and YAML."""
    items = [
        {
            **{name: getattr(source, name) for name in ("namespace", "name", "title", "type")},
            "backups": list(map(_version_data, source.versions)),
        }
        for source in listing.sources
    ]
    return {"items": items}


def _version_data(version: pb.Version) -> dict[str, object]:
    files = [
        {
            "path": _path_text(each),
            "mode": stat.filemode(each.mode),
            "size": each.size,
            "modified": time_text(each.modified),
        }
        for each in version.files
    ]
    return {
        "taken": time_text(version.taken),
        "series": version.series,
        "size": version.size,
        "state": version.state,
        "chosen": version.is_chosen,
        **({"files": files} if files else {}),
    }
