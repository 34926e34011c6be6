"""The files of deleted pods' logs. Each pod has a folder, which is named after its uid:

    <container>.log, <container>.previous.log    the ends of the last two runs, in the CRI log format
    pod                                          a `DeletedPod`

The record is written last and nothing is synced, so a folder without a valid record is removed at the start.
All methods block, and only one may run at a time.
"""

import os
from collections.abc import Iterable, Iterator
from functools import cached_property
from pathlib import Path
from typing import Final

from orchestra.base.log import get_logger
from orchestra.objects.selectors import parse_label_selector
from orchestra.objects.workloads.deleted_pods import LISTED_MAX, has_failed, is_failure, main_run
from orchestra.pb import PARSE_ERRORS, core
from orchestra.pb import agent_v1_pb2 as wire
from orchestra.pb import api_v1_logs_pb2 as logs
from orchestra_agent.node.tree_removal import remove_tree
from orchestra_agent.pods.kept_logs.description import describe, describe_run, kept_containers
from orchestra_agent.pods.kept_logs.retention import Entry, Limits, is_from, surplus
from orchestra_agent.pods.logs.files import LogFailure, open_files, runs_of
from orchestra_agent.pods.logs.reader import end_of_log
from orchestra_agent.volumes.directory import PodDirectory

log = get_logger("agent.pod")

RUN_BYTES_MAX: Final = 1 << 20
# One pod may take this share of the node's limit.
_POD_SHARE: Final = 1 / 8
_RECORD: Final = "pod"
# Each file and folder is charged this much beyond its content.
_BLOCK_BYTES: Final = 4096


class LogArchive:
    """The deleted pods of one node."""

    def __init__(self, folder: Path) -> None:
        self._folder = folder

    @cached_property
    def _entries(self) -> dict[str, Entry]:
        try:
            uids = os.listdir(self._folder)
        except OSError:
            # No pod was kept yet, or the disk is broken, which `add` reports.
            return {}
        entries = {}
        for uid in uids:
            if (record := self.record(uid)) is not None:
                entries[uid] = _entry_of(record)
            else:
                remove_tree(self._folder / uid)
        return entries

    def record(self, uid: str) -> logs.DeletedPod | None:
        """Returns a pod's record, or None if it is missing or damaged."""
        try:
            record = logs.DeletedPod.FromString((self._folder / uid / _RECORD).read_bytes())
            has_logs = all(self.log_file(uid, run).is_file() for run in record.runs)
        except (OSError, *PARSE_ERRORS):
            return None
        return record if record.uid == uid and has_logs else None

    def log_file(self, uid: str, run: logs.KeptRun) -> Path:
        """Returns the path of a run's log. It does not block."""
        return self._folder / uid / f"{run.container}{'.previous' if run.is_previous else ''}.log"

    def add(
        self, pod: core.Pod, status: core.PodStatus, directory: PodDirectory, limits: Limits, now: float
    ) -> None:
        """Copies the end of a pod's logs, unless the pod has neither printed anything nor failed.

        A failure is only logged, because the pod's deletion must go on, above all on a full disk.
        """
        record = describe(pod, status, now)
        record.revision = directory.pod_revision() or int(pod.metadata.resourceVersion or 0)
        folder = self._folder / record.uid
        try:
            runs = list(_last_runs(pod, status, directory))
            # A shutdown of the node also removes a pod's directory, so a pod can come here twice.
            if not runs and (not record.reason or record.uid in self._entries):
                return
            self.remove([record.uid])
            self._folder.mkdir(0o700, exist_ok=True)
            folder.mkdir()
            for run, source in runs:
                bytes_max = min(RUN_BYTES_MAX, int(limits.size_bytes * _POD_SHARE / len(runs)))
                data, run.is_truncated = _read_end(source, bytes_max)
                run.size_bytes = self.log_file(record.uid, run).write_bytes(data)
                record.runs.append(run)
            (folder / _RECORD).write_bytes(record.SerializeToString())
        except (OSError, LogFailure) as error:
            log.warning(
                "cannot keep a deleted pod's logs", pod=f"{record.namespace}/{record.name}", why=error
            )
            remove_tree(folder)
            return
        self._entries[record.uid] = _entry_of(record)
        self.trim(limits, now)

    def trim(self, limits: Limits, now: float) -> list[Entry]:
        """Removes the pods beyond the limits, and returns the others."""
        self.remove(each.uid for each in surplus(self._entries.values(), limits, now))
        return list(self._entries.values())

    def remove(self, uids: Iterable[str]) -> None:
        """Removes the records and the logs of these pods."""
        for uid in uids:
            self._entries.pop(uid, None)
            remove_tree(self._folder / uid)

    def find(self, query: wire.DeletedPodsQuery) -> list[logs.DeletedPod]:
        """Returns the matching pods, the newest first. One more than LISTED_MAX shows that there are more."""
        request = query.request
        selector = parse_label_selector(request.label_selector)
        records = (
            self.record(each.uid)
            for each in sorted(self._entries.values(), key=lambda each: (-each.created, -each.deleted))
            if each.namespace == request.namespace and is_from(each, query.namespace)
        )
        found = [
            each
            for each in records
            if each is not None
            and request.name in ("", each.name)
            and request.workload in ("", *each.workloads)
            and request.controller_uid in ("", each.controller_uid)
            and selector.matches(each.labels)
        ][: LISTED_MAX + 1]
        if query.with_last_lines:
            for record in found:
                if (run := main_run(record)) is not None:
                    run.last_lines = end_of_log(self.log_file(record.uid, run))
        return found


def _entry_of(record: logs.DeletedPod) -> Entry:
    content_bytes = record.ByteSize() + sum(run.size_bytes for run in record.runs)
    return Entry(
        record.uid,
        record.namespace,
        record.workloads[-1] if record.workloads else f"Pod/{record.name}",
        record.created,
        record.revision,
        record.deleted,
        has_failed(record),
        content_bytes + (len(record.runs) + 2) * _BLOCK_BYTES,
    )


def _last_runs(
    pod: core.Pod, status: core.PodStatus, directory: PodDirectory
) -> Iterator[tuple[logs.KeptRun, Path]]:
    """Yields each container's last two runs, with their log files.

    A silent run counts only if it has failed. A Job at its backoff limit stops a run that has just begun.
    """
    for container in kept_containers(pod):
        is_previous = False
        for file_number in reversed(runs_of(directory.logs / container.name)[-2:]):
            number = file_number + directory.log_offset
            run = describe_run(container, status, number)
            source = directory.log(container.name, number)
            if is_failure(run) or source.stat().st_size or os.path.exists(f"{source}.1"):
                run.is_previous = is_previous
                is_previous = True
                yield run, source


def _read_end(source: Path, bytes_max: int) -> tuple[bytes, bool]:
    """Returns the last whole records of a log with its rotated files, and whether it has earlier ones."""
    files = open_files(source)
    data = b""
    try:
        for fd in reversed(files):
            # The extra byte shows whether the first record is whole.
            missing = bytes_max + 1 - len(data)
            data = os.pread(fd, missing, max(0, os.fstat(fd).st_size - missing)) + data
    finally:
        for fd in files:
            os.close(fd)
    return (data.partition(b"\n")[2], True) if len(data) > bytes_max else (data, False)
