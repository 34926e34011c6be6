"""Static pods: runs the pods of the manifest files in a folder, with and without a master."""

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

from orchestra.base.log import get_logger
from orchestra.objects.pods.static_pods import is_proxy, is_static
from orchestra.pb import core
from orchestra_agent.node.folder_watch import FolderWatch
from orchestra_agent.pod_model.lifecycle import events, instructions
from orchestra_agent.pods.registry import PodRegistry

log = get_logger("agent.static")

# Editors write a file in several steps.
_BATCH_WAIT_S: Final = 0.05
# Where inotify does not work.
_POLL_S: Final = 20.0
_BYTES_MAX: Final = 1 << 20
_MANIFEST_SUFFIXES: Final = (".yaml", ".yml", ".json")


def _uid(node: str, path: Path, data: bytes) -> str:
    """The pod's uid, which follows from node, path and content, so that it survives restarts."""
    digest = hashlib.md5(b"\0".join((node.encode(), str(path).encode(), data)), usedforsecurity=False)
    return digest.hexdigest()


def read_pods(paths: Mapping[Path, str], node: str) -> dict[Path, core.Pod | str]:
    """Reads manifests. Returns the pod or an error message by path. paths: with the pods' uids. Blocks.

    A separate process parses them, to spare the agent the memory of the YAML parser. Bound: 60 s.
    """
    request = json.dumps({"node": node, "uids": {str(path): uid for path, uid in paths.items()}})
    command = [sys.executable, "-P", "-X", "utf8", "-m", "orchestra.hosts.static_pods"]
    try:
        done = subprocess.run(command, input=request.encode(), capture_output=True, timeout=60, check=True)
        results = json.loads(done.stdout)
    except (OSError, subprocess.SubprocessError, ValueError) as error:
        return dict.fromkeys(paths, f"cannot read the manifests of static pods: {error}")
    found: dict[Path, core.Pod | str] = {}
    for path in paths:
        pod, why = results[str(path)]
        found[path] = why or core.Pod.FromString(base64.b64decode(pod))
    return found


def _title(pod: core.Pod) -> str:
    return f"{pod.metadata.namespace}/{pod.metadata.name}"


def passed_over(pods: Mapping[Path, core.Pod]) -> dict[Path, Path]:
    """Maps each file whose pod another file has too to the one that counts.

    A file that is named as a manifest wins over a copy such as `web.yaml.bak`, and then the shorter name.
    """
    first: dict[str, Path] = {}
    order = sorted(
        pods, key=lambda path: (path.suffix.lower() not in _MANIFEST_SUFFIXES, len(path.name), path)
    )
    return {path: other for path in order if (other := first.setdefault(_title(pods[path]), path)) != path}


class StaticPods:
    """Keeps the running static pods in line with the folder. Give `run` to a supervisor.

    While a file is invalid, the pod of its last valid content keeps running.
    stored: returns a pod that ran before a reboot, by uid. start: starts a pod. record: records an Event.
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
        self._wanted: dict[Path, core.Pod] = {}
        self._bad: dict[Path, str] = {}
        self._passed_over: dict[Path, Path] = {}
        # Files that were invalid when the agent started, and the uids of running pods that may be theirs.
        self._bad_at_start: set[Path] = set()
        self._maybe_bad: set[str] | None = None

    def schedule_sync(self) -> None:
        """Checks the folder again soon, because a file has changed or a pod is gone."""
        self._changed.set()

    async def sync(self) -> None:
        """Reads the folder, then starts and stops pods."""
        await asyncio.to_thread(self._read_folder)
        await self._apply()

    async def run(self) -> None:
        """Syncs at start and whenever the folder changes. Endless."""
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
                with contextlib.suppress(TimeoutError):
                    async with asyncio.timeout(wait_s):
                        await self._changed.wait()
                await asyncio.sleep(_BATCH_WAIT_S)
        finally:
            if watch is not None:
                watch.close()

    def _read_folder(self) -> None:
        try:
            self._folder.mkdir(mode=0o700, parents=True, exist_ok=True)
            paths = sorted(p for p in self._folder.iterdir() if p.is_file() and not p.name.startswith("."))
        except OSError as error:
            self._report_bad(self._folder, f"{self._folder}: {error.strerror}")
            return
        self._bad.pop(self._folder, None)
        for gone in [path for path in (*self._wanted, *self._bad) if path not in paths]:
            self._wanted.pop(gone, None)
            self._bad.pop(gone, None)
        unread: dict[Path, str] = {}
        for path in paths:
            try:
                uid = self._uid(path)
            except OSError as error:
                self._report_bad(path, f"{path}: {error.strerror}")
                continue
            worker = self._registry.get(uid)
            known = self._wanted.get(path)
            if known is None or known.metadata.uid != uid:
                known = worker.pod if worker is not None else self._stored(uid)
            if known is not None:
                self._wanted[path] = known
                self._bad.pop(path, None)
            else:
                unread[path] = uid
        for path, found in read_pods(unread, self._node).items() if unread else ():
            with contextlib.suppress(OSError):
                if self._uid(path) != unread[path]:
                    # The file has changed meanwhile. The watch triggers another sync.
                    continue
            if isinstance(found, str):
                self._report_bad(path, found)
            else:
                self._wanted[path] = found
                self._bad.pop(path, None)

    def _uid(self, path: Path) -> str:
        """The uid for a file's current content. Raises: OSError."""
        with path.open("rb") as file:
            return _uid(self._node, path, file.read(_BYTES_MAX))

    def _report_bad(self, path: Path, why: str) -> None:
        """Logs and records each error once."""
        if self._bad.get(path) != why:
            self._bad[path] = why
            log.error("ignoring the manifest of a static pod", why=why)
            self._record(instructions.RecordEvent("Warning", "FailedStaticPod", why, ""))

    async def _apply(self) -> None:
        before, self._passed_over = self._passed_over, passed_over(self._wanted)
        for path, other in sorted(self._passed_over.items() - before.items()):
            why = f"{path}: is passed over, because {other.name} has the pod {_title(self._wanted[path])} too"
            log.warning("ignoring the manifest of a static pod", why=why)
            self._record(instructions.RecordEvent("Warning", "FailedStaticPod", why, ""))
        wanted = {
            pod.metadata.uid: pod for path, pod in self._wanted.items() if path not in self._passed_over
        }
        here = [worker for worker in self._registry if is_static(worker.pod) and not is_proxy(worker.pod)]
        if self._maybe_bad is None:
            # At start: a running pod may belong to a file that is invalid by now.
            self._bad_at_start = set(self._bad)
            self._maybe_bad = {worker.uid for worker in here} if self._bad_at_start else set()
        if not self._bad_at_start & set(self._bad):
            self._maybe_bad = set()
        for worker in here:
            unwanted = worker.uid not in wanted and worker.uid not in self._maybe_bad
            if unwanted and not worker.state.deleted:
                log.info("stopping a static pod: its file was removed or changed", pod=worker.title)
                await self._registry.tell(worker, events.Delete(worker.state.plan.grace_ns, undrained=True))
        titles = {worker.title for worker in here}
        for uid, pod in wanted.items():
            # An old pod of the same name has to end first, which triggers another sync.
            if _title(pod) not in titles and self._registry.get(uid) is None:
                self._start(pod)
