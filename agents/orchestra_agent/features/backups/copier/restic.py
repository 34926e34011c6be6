"""Backs up a directory or a file with restic, and restores it: the node's part of BACK_UP and RECOVER.

The node has no access to the destination. restic's requests go over the command's stream (restic_v1.proto).

restic reads the data in place while the pods run. Its snapshot is held back, and amended with what has
changed meanwhile, so the repository only ever lists the crash-consistent one.

A *work folder* has restic's cache, and for a restore the files. It has a lock of its own, so that other
commands can use the volume while restic runs. That of an interrupted restore stays for the next attempt.
"""

import contextlib
import ctypes
import fcntl
import hashlib
import itertools
import json
import os
import re
import tempfile
import threading
import time
from collections.abc import Callable, Iterator, Mapping, Sequence
from dataclasses import replace
from functools import partial
from http import HTTPStatus
from pathlib import Path
from typing import Final, NamedTuple

from orchestra.aio.memory import reuse_buffers
from orchestra.base.errors import OrchestraError
from orchestra.base.system.disk_space import DiskBudget
from orchestra.features.backups.restic import PACK_BYTES_MAX
from orchestra.features.backups.restic.locating import require_restic
from orchestra.features.backups.restic.nodes import Node
from orchestra.features.backups.restic.packs import CHUNK_BYTES_MIN, Packs, open_key
from orchestra.features.backups.restic.running import Restic, ResticFailed
from orchestra.features.backups.restic.snapshot_files import SnapshotFiles
from orchestra.migrations.node.backup_copies import discard_volume_copy
from orchestra.pb.copies_v1_pb2 import CopyResult
from orchestra.pb.restic_v1_pb2 import Progress, ResticTask, RestRequest, RestResponse
from orchestra_agent.features.backups.copier.amending.snapshot import AmendedSnapshot
from orchestra_agent.features.backups.copier.amending.staging import Staging
from orchestra_agent.features.backups.copier.completing import complete, needs_completion
from orchestra_agent.features.backups.copier.confinement import Confinement, Place
from orchestra_agent.features.backups.copier.resuming import LastRestore, keep_progress
from orchestra_agent.features.volume_copies.copier import tree
from orchestra_agent.features.volume_copies.copier.frames import FrameStream, Interrupted
from orchestra_agent.features.volume_copies.copier.live.changes import times_show_all_writes, tracking
from orchestra_agent.features.volume_copies.copier.live.policy import CopyPolicy
from orchestra_agent.features.volume_copies.copier.live.rounds import catch_up
from orchestra_agent.node.tree_removal import remove_tree

_CACHE_FOLDER: Final = "cache"
_RESTORED_FOLDER: Final = "restored"
# Without this much room for each file, restic runs without its cache.
_CACHE_BYTES_PER_FILE: Final = 300
# restic's exit code after it has written a snapshot without the files that it could not read.
_INCOMPLETE: Final = 3
# restic's last words after a restore that has gone through all files, and has failed for some.
_SKIPPED_FILES: Final = re.compile(r"There were \d+ errors$")
_DOUBLE_STARS_MAX: Final = 5
_DISK_BLOCK_BYTES: Final = 4096


def back_up(
    root: Path, work: Path, stream: FrameStream, budget: DiskBudget, policy: CopyPolicy
) -> CopyResult:
    """Adds a snapshot whose one entry is `root`, or `policy.only`. Raises: OrchestraError, OSError."""
    task = ResticTask.FromString(stream.receive_bytes())
    work = work.resolve()
    with (
        tracking(root, policy) as tracker,
        _restic_in(work, _Link(stream, tracker.check_root)) as restic,
        tempfile.TemporaryFile(dir=work) as staged,
    ):
        # 0.7.0 restored in this folder.
        remove_tree(work / _RESTORED_FOLDER)
        if budget.remaining()[0] < tracker.file_count() * _CACHE_BYTES_PER_FILE:
            remove_tree(work / _CACHE_FOLDER)
            restic = replace(restic, cache=None)
        source = Place(tracker.root / policy.only, tracker.status_of(policy.only))
        first_pass = _FirstPass(_confined(restic, work, source), task, tracker.total_bytes())
        original = first_pass.run(source.path, policy)
        top = b"" if policy.only else os.fsencode(tracker.root.name)
        open_packs = partial(_open_packs, restic, task, work)
        snapshot = AmendedSnapshot(original.body, top, open_packs, Staging(staged.fileno(), budget), tracker)
        if first_pass.has_skipped_files:
            tracker.report_missing(snapshot.is_copied)
        # restic replaces the invalid bytes in such names.
        tracker.report_binary_attribute_names()
        result = catch_up(snapshot, tracker, policy)
        if snapshot.is_changed:
            snapshot.write()
        else:
            restic.handle(original)
        first_pass.unlock()
        result.size = tracker.total_bytes()
    return result


class _Part(NamedTuple):
    """The files of a snapshot that go to one disk. The paths are relative to the snapshot's one entry."""

    folder: Path = Path()
    omitted: Sequence[Path] = ()


class _PartFiles(SnapshotFiles):
    """A snapshot with only a part of its files, and the folders above that."""

    def __init__(self, packs: Packs, snapshot: str, part: _Part) -> None:
        super().__init__(packs, snapshot)
        self.top = Path(os.fsdecode(min(self.entries(self.root), default=b"")))
        self._folder = bytes(self.top / part.folder) + b"/"
        self._omitted = tuple(bytes(self.top / each) + b"/" for each in part.omitted)

    def walk(self, top: Node) -> Iterator[tuple[bytes, Node]]:
        for path, node in super().walk(top):
            key = path + b"/"
            if (key.startswith(self._folder) or self._folder.startswith(key)) and not key.startswith(
                self._omitted
            ):
                yield path, node


@contextlib.contextmanager
def recovered_on_disks(
    works: Mapping[Path, Path],
    mounts: Sequence[Path],
    stream: FrameStream,
    thresholds: Sequence[int],
    result: CopyResult,
    last: LastRestore,
) -> Iterator[dict[Path, Path]]:
    """Restores a snapshot, and yields its files by disk, to be renamed. It raises like `back_up`.

    works: a work folder for each disk, by its mount point in the snapshot's one entry. That itself is `.`.
    mounts: all mount points in that entry. The files of those without a work folder are left out.
    result: its `unreadable` names the files that this node cannot have as they were.
    """
    task = ResticTask.FromString(stream.receive_bytes())
    restored = {}
    with contextlib.ExitStack() as stack:
        for disk, work in works.items():
            part = _Part(disk, [each for each in mounts if disk in each.parents])
            budget = DiskBudget(work, () if disk.name else thresholds)
            recovery = _recovered(work, task, part, stream, budget, result, None if mounts else last)
            if files := stack.enter_context(recovery):
                restored[disk] = files
        yield restored


@contextlib.contextmanager
def _recovered(
    work: Path,
    task: ResticTask,
    part: _Part,
    stream: FrameStream,
    budget: DiskBudget,
    result: CopyResult,
    last: LastRestore | None,
) -> Iterator[Path | None]:
    """Yields None if the snapshot has no such folder."""
    work = work.resolve()
    target = work / _RESTORED_FOLDER

    def check_room() -> None:
        with tree.errors_with_path(b""):
            budget.check()

    with _restic_in(work, _Link(stream, check_room)) as restic:
        assert restic.lock is not None
        try:
            open_files = partial(_open_files, restic, task, work, part)
            files = open_files() if part.folder.name or part.omitted else None
            if files and part.folder.name and not _has_folder(files, files.top / part.folder):
                remove_tree(work)
                yield None
                return
            kept_bytes = keep_progress(target, task.snapshot)
            free = budget.remaining()[0] + kept_bytes
            # restic allocates a whole file at once, so `check_room` alone would come too late.
            if not 0 < task.size < free // 2:
                tree.require_bytes(_restored_bytes(files or open_files()), free)
            if last and not kept_bytes:
                # The restore must still fit if none of the copy is of use.
                last.copy_if_of(task.snapshot, target, spare_bytes=free - task.size)
            inexact = _restore(restic, task, work, budget, part, files.top if files else Path())
            result.unreadable = "; ".join(filter(None, (result.unreadable, inexact)))
            entries = list(target.iterdir())
            if len(entries) != 1 or entries[0].is_symlink():
                raise OrchestraError("the restic snapshot does not consist of one folder or file")
            # restic does not sync the files that it writes.
            if ctypes.CDLL(None, use_errno=True).syncfs(restic.lock):
                raise OSError(ctypes.get_errno(), os.strerror(ctypes.get_errno()))
            tree.check_not_replaced(work, os.fstat(restic.lock))
            yield entries[0] / part.folder
            if last:
                last.note(task.snapshot, entries[0].name)
        except (Interrupted, ConnectionError):
            raise
        except BaseException:
            remove_tree(work)
            raise
        remove_tree(work)


def _open_files(
    restic: Restic, task: ResticTask, work: Path, part: _Part, *, reads_chunks: bool = False
) -> _PartFiles:
    return _PartFiles(_open_packs(restic, task, work, reads_chunks=reads_chunks), task.snapshot, part)


def _has_folder(files: SnapshotFiles, path: Path) -> bool:
    node = files.find(bytes(path))
    return node is not None and node["type"] == "dir"


def _restore(restic: Restic, task: ResticTask, work: Path, budget: DiskBudget, part: _Part, top: Path) -> str:
    """Fills the folder _RESTORED_FOLDER. Returns what could not be restored exactly, or "".

    `top` is the name of the snapshot's one entry, unless `part` is all of it.
    """
    target = work / _RESTORED_FOLDER
    subfolder = top / part.folder if part.folder.name else Path()
    arguments = ["restore", "--quiet", "--no-lock", "--sparse", "--delete", f"--target={target / subfolder}"]
    arguments += (f"--exclude=/{_literal((top / each).relative_to(subfolder))}" for each in part.omitted)
    arguments.append(f"{task.snapshot}:/{subfolder}" if subfolder.name else task.snapshot)
    has_skipped_files = False
    try:
        _confined(restic, work, _writable_folder(restic, target)).run(arguments, task.password)
    except ResticFailed as error:
        if not _SKIPPED_FILES.search(str(error)):
            raise
        has_skipped_files = True
    files = _open_files(restic, task, work, part, reads_chunks=has_skipped_files)
    # restic does not restore the owner and the mode of a subfolder itself.
    if not has_skipped_files and not subfolder.name and not needs_completion(files):
        return ""
    with tree.opened(_RESTORED_FOLDER, os.O_PATH | os.O_DIRECTORY | os.O_NOFOLLOW, restic.lock) as root:
        return complete(files, root, budget, verifies_content=has_skipped_files)


class _Link:
    """The connection to the repository. `check` raises when the command must stop."""

    def __init__(self, stream: FrameStream, check: Callable[[], None]) -> None:
        self._stream = stream
        self.check = check
        self._lock = threading.Lock()

    def send(self, request: RestRequest) -> RestResponse:
        self.check()
        with self._lock:
            self._stream.send_bytes(request.SerializeToString())
            return RestResponse.FromString(self._stream.receive_bytes())


class _FirstPass:
    """Runs `restic backup` on the live files. It holds back the snapshot, and the lock's removal."""

    def __init__(self, restic: Restic, task: ResticTask, total_bytes: int) -> None:
        self._restic = restic
        self._task = task
        self._total_bytes = total_bytes
        self._snapshot: RestRequest | None = None
        self._unlocks: list[RestRequest] = []
        # Most often, they were removed meanwhile.
        self.has_skipped_files = False

    def run(self, source: Path, policy: CopyPolicy) -> RestRequest:
        """Returns the request that would write the snapshot."""
        task = self._task
        taken = time.strftime("%Y-%m-%d %H:%M:%S", time.gmtime(task.time))
        arguments = ["backup", f"./{source.name}", "--json", f"--host={task.host}", f"--tag={task.tag}"]
        arguments += [f"--time={taken}", *_exclude_flags(source, policy)]
        # The parent snapshot, which spares reading unchanged files, may have had the files at another path.
        arguments.append("--group-by=host")
        if not times_show_all_writes(source):
            arguments.append("--force")
        restic = replace(
            self._restic, handle=self._handle, directory=source.parent, on_line=self._read_message
        )
        try:
            restic.run(arguments, task.password)
        except ResticFailed as error:
            if error.exit_code != _INCOMPLETE:
                raise
            self.has_skipped_files = True
        if self._snapshot is None:
            raise OrchestraError("restic has written no snapshot")
        return self._snapshot

    def unlock(self) -> None:
        for request in self._unlocks:
            self._restic.handle(request)

    def _handle(self, request: RestRequest) -> RestResponse:
        if request.method == "POST" and request.path.startswith("/snapshots/"):
            self._snapshot = request
        elif request.method == "DELETE" and self._snapshot is not None:
            self._unlocks.append(request)
        else:
            return self._restic.handle(request)
        return RestResponse(status=HTTPStatus.OK)

    def _read_message(self, line: bytes) -> None:
        try:
            message = json.loads(line)
            message_type = message["message_type"]
        except (ValueError, KeyError, TypeError):
            # Warnings are plain text.
            return
        if message_type == "status" and self._task.wants_progress:
            done = message.get("bytes_done", 0)
            progress = Progress(done_bytes=done, total_bytes=max(done, self._total_bytes))
            self._restic.handle(RestRequest(progress=progress))


def _literal(path: Path) -> str:
    """Returns the pattern that matches only this path."""
    return re.sub(r"[\\\[*?]", r"[\\\g<0>]", str(path))


def _exclude_flags(source: Path, policy: CopyPolicy) -> list[str]:
    root = _literal(source)
    flags = []
    for pattern in policy.patterns:
        if pattern.count("**") > _DOUBLE_STARS_MAX:
            raise OrchestraError(f'the exclusion "{"/".join(pattern)}" has too many "**"')
        # Of several `**`, restic lets only the first match no directory.
        for parts in itertools.product(*([part, ""] if part == "**" else [part] for part in pattern)):
            escaped = re.sub(r"[\\\[]", r"[\\\g<0>]", "/".join(filter(None, parts)))
            flags.append(f"--exclude={root}/{escaped}")
    return flags


def _confined(restic: Restic, work: Path, files: Place) -> Restic:
    """Returns a restic that sees only these files and its cache."""
    places = [files, _writable_folder(restic, restic.cache)] if restic.cache else [files]
    program = Path(restic.program).resolve()
    return replace(restic, program=str(program), confine=Confinement(program, work, places).enter)


def _writable_folder(restic: Restic, path: Path) -> Place:
    """Creates a folder in the work folder, which `restic.lock` has open."""
    with contextlib.suppress(FileExistsError):
        os.mkdir(path.name, 0o700, dir_fd=restic.lock)
    return Place(path, os.lstat(path.name, dir_fd=restic.lock), is_writable=True)


def _open_packs(restic: Restic, task: ResticTask, work: Path, *, reads_chunks: bool = False) -> Packs:
    key = open_key(restic.handle, task.password)
    return Packs(restic.handle, key, work / _CACHE_FOLDER, reads_chunks=reads_chunks)


@contextlib.contextmanager
def _restic_in(work: Path, link: _Link) -> Iterator[Restic]:
    """Creates and locks the work folder, and yields a restic that works there."""
    program = require_restic("it")
    reuse_buffers(PACK_BYTES_MAX)
    work.mkdir(mode=0o700, exist_ok=True)
    with tree.opened(work, os.O_RDONLY | os.O_DIRECTORY) as lock:
        try:
            fcntl.flock(lock, fcntl.LOCK_EX | fcntl.LOCK_NB)
        except BlockingIOError:
            raise OrchestraError("another copy uses the volume, for a backup or a restore") from None
        discard_volume_copy(work, remove_tree)
        yield Restic(program, link.send, work / _CACHE_FOLDER, work, lock, check=link.check)


def _restored_bytes(files: SnapshotFiles) -> int:
    """Unlike `restic stats`, this counts whole disk blocks, and no holes. Raises: OrchestraError."""
    zeros = hashlib.sha256(bytes(CHUNK_BYTES_MIN)).hexdigest()
    linked = set()
    total = 0
    for _, node in files.walk(files.root):
        inode = node.get("device_id"), node.get("inode")
        if node["type"] != "file" or inode in linked:
            continue
        if node.get("links", 1) > 1:
            linked.add(inode)
        total += -(-node.get("size", 0) // _DISK_BLOCK_BYTES) * _DISK_BLOCK_BYTES
        total -= node["content"].count(zeros) * CHUNK_BYTES_MIN
    return total
