"""Runs static pods, with or without a connection to a master.

When a manifest file changes, its pod is stopped, and then replaced by one with a new uid.
"""

import asyncio
import base64
import contextlib
import hashlib
import json
import subprocess
import sys
from collections.abc import Callable, Mapping
from pathlib import Path
from typing import Final

from orchestra.aio.waiting import wait_until_set
from orchestra.base.log import get_logger
from orchestra.objects.pods.static_pods import is_ingress_proxy, is_static
from orchestra.pb import core
from orchestra_agent.node.folder_watch import FolderWatch
from orchestra_agent.pod_model.lifecycle import events, instructions
from orchestra_agent.pods.registry import PodRegistry

log = get_logger("agent.static")

# The delay between a change and reading the folder, because editors write a file in several steps.
_BATCH_WAIT_S: Final = 0.05
# The polling interval if inotify is unavailable.
_POLL_S: Final = 20.0
# A pod's uid is computed from at most this much of its file.
_BYTES_MAX: Final = 1 << 20
_MANIFEST_SUFFIXES: Final = (".yaml", ".yml", ".json")


def _static_pod_uid(node: str, path: Path, data: bytes) -> str:
    """Hashes the node, the path and the content. So a pod keeps its uid when the agent restarts."""
    digest = hashlib.md5(b"\0".join((node.encode(), str(path).encode(), data)), usedforsecurity=False)
    return digest.hexdigest()


def read_pods(paths: Mapping[Path, str], node: str) -> dict[Path, core.Pod | str]:
    """Parses manifests, and returns the pod or an error message for each path. It blocks for up to 60 s.

    `paths` maps each file to the uid that its pod gets. A separate process does the parsing, so that the
    agent does not need the memory for a YAML parser.
    """
    request = json.dumps({"node": node, "uids": {str(path): uid for path, uid in paths.items()}})
    command = [sys.executable, "-P", "-X", "utf8", "-m", "orchestra.hosts.static_pods"]
    try:
        process = subprocess.run(command, input=request.encode(), capture_output=True, timeout=60, check=True)
        results = json.loads(process.stdout)
    except (OSError, subprocess.SubprocessError, ValueError) as error:
        return dict.fromkeys(paths, f"cannot read the manifests of static pods: {error}")
    pods: dict[Path, core.Pod | str] = {}
    for path in paths:
        pod, error_message = results[str(path)]
        pods[path] = error_message or core.Pod.FromString(base64.b64decode(pod))
    return pods


def _namespaced_name(pod: core.Pod) -> str:
    return f"{pod.metadata.namespace}/{pod.metadata.name}"


def duplicate_manifests(pods: Mapping[Path, core.Pod]) -> dict[Path, Path]:
    """Finds files that define the same pod. Maps each ignored file to the file that is used instead.

    A file with a manifest's suffix wins over a copy such as `web.yaml.bak`, and then the shorter name wins.
    """
    winners: dict[str, Path] = {}
    duplicates: dict[Path, Path] = {}
    by_precedence = sorted(
        pods, key=lambda path: (path.suffix.lower() not in _MANIFEST_SUFFIXES, len(path.name), path)
    )
    for path in by_precedence:
        winner = winners.setdefault(_namespaced_name(pods[path]), path)
        if winner != path:
            duplicates[path] = winner
    return duplicates


class StaticPodManager:
    """Starts and stops static pods so that they match the folder. `run` does the work.

    While a file is invalid, the pod from its last valid content keeps running.

    stored: returns the agent's on-disk copy of the pod with a given uid, or None. The copy saves parsing the
        file again if the pod has no worker, for example after a reboot.
    start: starts a pod.
    record: records a Kubernetes Event about the node.
    """

    def __init__(
        self,
        folder: Path,
        node: str,
        registry: PodRegistry,
        stored: Callable[[str], core.Pod | None],
        start: Callable[[core.Pod], None],
        record: Callable[[instructions.RecordEvent], None],
    ) -> None:
        self._folder = folder
        self._node = node
        self._registry = registry
        self._stored = stored
        self._start = start
        self._record = record
        self._changed = asyncio.Event()
        # The pod from the last valid content of each file.
        self._wanted: dict[Path, core.Pod] = {}
        # The error that was last reported for each invalid file, or for the folder itself.
        self._errors: dict[Path, str] = {}
        # The errors whose Events are not recorded yet. `_read_folder` finds them in a thread, but `record`
        # must be called on the event loop.
        self._new_errors: list[str] = []
        # The last result of `duplicate_manifests`, so that each duplicate is reported once.
        self._duplicates: dict[Path, Path] = {}
        # The files that were invalid when the agent started.
        self._invalid_at_start: set[Path] = set()
        # The uids of the static pods that were running when the agent started. An invalid file does not show
        # which pod it defines, so `_apply` stops none of these pods while a file in `_invalid_at_start` is
        # still invalid. After that the set is empty. It is None before the first sync.
        self._protected_uids: set[str] | None = None

    def schedule_sync(self) -> None:
        """Makes `run` read the folder again soon, because a file has changed or a pod is gone."""
        self._changed.set()

    async def sync(self) -> None:
        """Reads the folder, then starts and stops pods."""
        await asyncio.to_thread(self._read_folder)
        while self._new_errors:
            self._record_failure(self._new_errors.pop(0))
        await self._apply()

    def _record_failure(self, why: str) -> None:
        """Records a Warning Event about the node."""
        self._record(instructions.RecordEvent("Warning", "FailedStaticPod", why, container=""))

    async def run(self) -> None:
        """Syncs at once, and again whenever the folder changes. It never returns."""
        watch = None
        wait_s = None
        try:
            watch = FolderWatch(self._folder, self.schedule_sync)
        except OSError as error:
            log.warning("cannot watch the folder of static pods: polling it", why=error, seconds=_POLL_S)
            wait_s = _POLL_S
        try:
            while True:
                self._changed.clear()
                await self.sync()
                await wait_until_set(self._changed, wait_s)
                await asyncio.sleep(_BATCH_WAIT_S)
        finally:
            if watch is not None:
                watch.close()

    def _read_folder(self) -> None:
        """Updates `_wanted` and `_errors` from the files. It blocks, and so runs in a thread."""
        try:
            self._folder.mkdir(mode=0o700, parents=True, exist_ok=True)
            paths = sorted(p for p in self._folder.iterdir() if p.is_file() and not p.name.startswith("."))
        except OSError as error:
            self._report_error(self._folder, f"{self._folder}: {error.strerror}")
            return
        self._errors.pop(self._folder, None)
        for gone in [path for path in (*self._wanted, *self._errors) if path not in paths]:
            self._wanted.pop(gone, None)
            self._errors.pop(gone, None)
        to_parse: dict[Path, str] = {}
        for path in paths:
            try:
                uid = self._read_uid(path)
            except OSError as error:
                self._report_error(path, f"{path}: {error.strerror}")
                continue
            worker = self._registry.get(uid)
            pod = self._wanted.get(path)
            if pod is None or pod.metadata.uid != uid:
                pod = worker.pod if worker is not None else self._stored(uid)
            if pod is not None:
                self._wanted[path] = pod
                self._errors.pop(path, None)
            else:
                to_parse[path] = uid
        if not to_parse:
            return
        for path, pod_or_error in read_pods(to_parse, self._node).items():
            with contextlib.suppress(OSError):
                if self._read_uid(path) != to_parse[path]:
                    # The file has changed meanwhile. The watch triggers another sync.
                    continue
            if isinstance(pod_or_error, str):
                self._report_error(path, pod_or_error)
            else:
                self._wanted[path] = pod_or_error
                self._errors.pop(path, None)

    def _read_uid(self, path: Path) -> str:
        """Returns the uid for a file's current content. Raises: OSError."""
        with path.open("rb") as file:
            return _static_pod_uid(self._node, path, file.read(_BYTES_MAX))

    def _report_error(self, path: Path, why: str) -> None:
        """Logs an error and queues its Event, unless it is the file's last reported error."""
        if self._errors.get(path) != why:
            self._errors[path] = why
            log.error("ignoring the manifest of a static pod", why=why)
            self._new_errors.append(why)

    async def _apply(self) -> None:
        """Stops the static pods that no file defines any more, and starts the missing pods."""
        known_duplicates = self._duplicates
        self._duplicates = duplicate_manifests(self._wanted)
        for path, winner in sorted(self._duplicates.items() - known_duplicates.items()):
            pod_name = _namespaced_name(self._wanted[path])
            why = f"{path}: is passed over, because {winner.name} has the pod {pod_name} too"
            log.warning("ignoring the manifest of a static pod", why=why)
            self._record_failure(why)
        wanted = {pod.metadata.uid: pod for path, pod in self._wanted.items() if path not in self._duplicates}
        # The proxy runs as static pods too, but has no file in this folder.
        workers = [
            worker for worker in self._registry if is_static(worker.pod) and not is_ingress_proxy(worker.pod)
        ]
        if self._protected_uids is None:
            # At start: a running pod may belong to a file that is invalid by now.
            self._invalid_at_start = set(self._errors)
            self._protected_uids = {worker.uid for worker in workers} if self._invalid_at_start else set()
        if not self._invalid_at_start & set(self._errors):
            self._protected_uids = set()
        for worker in workers:
            unwanted = worker.uid not in wanted and worker.uid not in self._protected_uids
            if unwanted and not worker.state.deleted:
                log.info("stopping a static pod: its file was removed or changed", pod=worker.title)
                grace_period_ns = worker.state.plan.grace_ns
                # No master confirms the drain of a static pod whose file is removed.
                await self._registry.tell(worker, events.PodDeleted(grace_period_ns, skip_drain=True))
        titles = {worker.title for worker in workers}
        for uid, pod in wanted.items():
            # An old pod of the same name has to end first. Its removal triggers another sync.
            if _namespaced_name(pod) not in titles and self._registry.get(uid) is None:
                self._start(pod)
