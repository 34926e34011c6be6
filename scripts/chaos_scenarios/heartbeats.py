"""Checks from outside, by heartbeats that pods append to one file, what the cluster says about those pods.

- A pod that the API reports as Ready has written a heartbeat within a bound.
- There are never two writers: once a pod of some name has begun to beat, no earlier one beats again.

Times are seconds of CLOCK_BOOTTIME, which all machines of a trial share.
"""

import asyncio
import time
from collections.abc import AsyncIterator, Callable, Iterable, Sequence
from contextlib import asynccontextmanager
from pathlib import Path
from typing import Final, NamedTuple

from orchestra.base.errors import ApiError, Expired
from orchestra.client import Client
from orchestra.objects.kinds import POD
from orchestra.objects.pods.readiness import is_ready
from orchestra.pb import core
from scripts.chaos_scenarios.waiting import READY_SECONDS

# How long a dead pod may be reported as Ready, unless a scenario states its own bound. A leader notices a
# silent node after 3 s, but may first have to be elected, on a busy machine.
STALE_SECONDS: Final = 15.0
_LABEL: Final = "heartbeats"
_POLL_SECONDS: Final = 0.5
# `$$` would be Kubernetes' escape for `$`, and every container's PID is the same anyway.
_SCRIPT: Final = """
read -r run </proc/sys/kernel/random/uuid
while :; do
  if {work}; then
    read -r now _ </proc/uptime
    echo "$BEAT_NAME $BEAT_UID $BEAT_NODE $run $now" >>"$VOLUME_BEATS/log"
  fi
  sleep 0.25
done
"""


class Beat(NamedTuple):
    """One heartbeat. `run` identifies one start of the pod's container."""

    name: str
    uid: str
    node: str
    run: str
    at: float


class Sighting(NamedTuple):
    """A pod that was Ready in the answer to a request that began at `at`."""

    name: str
    uid: str
    at: float


def now() -> float:
    """The clock of the heartbeats."""
    return time.clock_gettime(time.CLOCK_BOOTTIME)


def ready_but_dead(beats: Sequence[Beat], sightings: Sequence[Sighting], stale_seconds: float) -> list[str]:
    """Returns a violation for each pod that was Ready after more than `stale_seconds` without a heartbeat."""
    # For a pod that has never beaten, the silence begins with its first sighting.
    alive_at: dict[str, float] = {}
    worst: dict[tuple[str, str], float] = {}
    for event in sorted([*beats, *sightings], key=lambda each: each.at):
        if isinstance(event, Beat):
            alive_at[event.uid] = event.at
            continue
        silence = event.at - alive_at.setdefault(event.uid, event.at)
        worst[event.name, event.uid] = max(silence, worst.get((event.name, event.uid), 0.0))
    return [
        f"{name} was reported Ready after {silence:.1f} s without a heartbeat; the bound is {stale_seconds:g} s"
        for (name, _), silence in worst.items()
        if silence > stale_seconds
    ]


def two_writers(beats: Iterable[Beat]) -> list[str]:
    """Returns a violation for each run that has beaten after its successor. `beats` has the file's order."""
    newest: dict[str, Beat] = {}
    runs: set[str] = set()
    violations: dict[str, str] = {}
    for beat in beats:
        if beat.run not in runs:
            runs.add(beat.run)
            newest[beat.name] = beat
        successor = newest[beat.name]
        if beat.run != successor.run:
            violations[beat.run] = (
                f"{beat.name} had two writers: the one on {beat.node} still wrote "
                f"{beat.at - successor.at:.2f} s after the one on {successor.node} had begun"
            )
    return list(violations.values())


class Heartbeats:
    """The heartbeats of a trial's pods, in a folder that all machines see."""

    def __init__(self, folder: Path) -> None:
        self._folder = folder
        self._sightings: list[Sighting] = []
        folder.mkdir()
        self._log = folder / "log"
        self._log.touch()
        self._log.chmod(0o666)

    def add_to(self, template: core.PodTemplateSpec, work: str = "true") -> None:
        """Makes a template's first container beat, each time that the shell command `work` has succeeded."""
        template.metadata.labels[_LABEL] = "true"
        template.spec.volumes.add(name="beats").volumeSource.hostPath.path = str(self._folder)
        container = template.spec.containers[0]
        container.command[:] = ["sh", "-c", _SCRIPT.format(work=work)]
        container.volumeMounts.add(name="beats", mountPath=str(self._folder))
        for name, path in (("NAME", "metadata.name"), ("UID", "metadata.uid"), ("NODE", "spec.nodeName")):
            container.env.add(name=f"BEAT_{name}").valueFrom.fieldRef.fieldPath = path

    def beats(self) -> list[Beat]:
        """All heartbeats so far, in the order in which they were written."""
        *lines, _unfinished = self._log.read_text().split("\n")
        return [Beat(name, uid, node, run, float(at)) for name, uid, node, run, at in map(str.split, lines)]

    async def next_beat(self, name: str, *, not_on: str = "") -> Beat:
        """Waits for a new heartbeat of the pod with this name, on any node but one. Raises: TimeoutError."""
        since = now()
        while now() < since + READY_SECONDS:
            for beat in self.beats():
                if beat.name == name and beat.at > since and beat.node != not_on:
                    return beat
            await asyncio.sleep(_POLL_SECONDS)
        where = f" on another node than {not_on}" if not_on else ""
        raise TimeoutError(f"{name} has written no heartbeat{where} for {READY_SECONDS:g} s")

    @asynccontextmanager
    async def watching(self, connect: Callable[[], Client]) -> AsyncIterator[None]:
        """Records which pods are reported Ready, while the block runs."""
        async with connect() as client:
            task = asyncio.create_task(self._watch(client))
            try:
                yield
            finally:
                task.cancel()
                await asyncio.wait([task])
                if not task.cancelled():
                    task.result()

    async def _watch(self, client: Client) -> None:
        while True:
            asked = now()
            try:
                pods = (await client.list(POD, "default", labels=_LABEL, timeout=2.0)).items
            except (ApiError, Expired):
                # Masters that do not answer report nothing.
                pods = []
            names = ((pod.metadata.name, pod.metadata.uid) for pod in pods if is_ready(pod))
            self._sightings += [Sighting(name, uid, asked) for name, uid in names]
            await asyncio.sleep(_POLL_SECONDS)

    def violations(self, stale_seconds: float) -> list[str]:
        """Checks all heartbeats and sightings so far."""
        beats = self.beats()
        if not (beats and self._sightings):
            return [f"nothing to check in {len(beats)} heartbeats and {len(self._sightings)} ready pods"]
        return [*ready_but_dead(beats, self._sightings, stale_seconds), *two_writers(beats)]
