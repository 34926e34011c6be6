"""Fifty pods on one node that show whether the death of an agent had any effect on them.

counts-*: print numbers without end. Their logs must have no gap and no repetition.

restarts-*: exit with a code and are restarted. Each run writes a mark, and the status must count as many runs.

ends-*: run once. The status must have their exit code.

leaves-*: are deleted while the agent is down.
"""

import asyncio
import contextlib
import time
from collections import Counter
from collections.abc import Iterator
from functools import partial
from pathlib import Path
from typing import Any, Final

from orchestra.base.errors import AlreadyExists, ApiError, Expired, NotFound
from orchestra.client import Client
from orchestra.objects.kinds import POD
from orchestra.pb import core
from scripts.chaos_scenarios.waiting import retry

COUNTING: Final = 10
RESTARTING: Final = 15
ENDING: Final = 15
LEAVING: Final = 10
_SETTLE_SECONDS: Final = 240.0
# Each look lists fifty pods, and the last of them ends only after half a minute.
_POLL_SECONDS: Final = 0.5

_COUNT = "import itertools,time\nfor i in itertools.count(): print(i, flush=True); time.sleep(0.02)"
# $VOLUME_MARKS is the path of the volume `marks` on the node.
_RUN = 'echo run >> "$VOLUME_MARKS/$NAME"; '
_RESTART = (
    _RUN + '[ -e "$VOLUME_MARKS/rest" ] && exec sleep 100000; sleep $PAUSE; echo "code $CODE"; exit $CODE'
)
_END = _RUN + 'sleep $PAUSE; echo "code $CODE"; exit $CODE'


class Survivors:
    """Deploys and checks the pods. marks: the folder for their marks."""

    def __init__(self, node: str, marks: Path) -> None:
        self._node = node
        self._marks = marks
        self._left = [f"leaves-{number}" for number in range(LEAVING)]
        self._deleted: list[str] = []
        marks.mkdir()
        marks.chmod(0o777)

    def _pod(self, name: str, command: list[str], policy: str, code: int = 0, pause: str = "") -> core.Pod:
        made = core.Pod()
        made.metadata.name = name
        made.metadata.namespace = "default"
        made.metadata.labels["app"] = "survivors"
        made.spec.nodeName = self._node
        made.spec.restartPolicy = policy
        made.spec.terminationGracePeriodSeconds = 1
        made.spec.volumes.add(name="marks").volumeSource.hostPath.path = str(self._marks)
        container = made.spec.containers.add(name="main", command=command)
        container.volumeMounts.add(name="marks", mountPath=str(self._marks))
        container.terminationMessagePolicy = "FallbackToLogsOnError"
        for key, value in (("NAME", name), ("CODE", str(code)), ("PAUSE", pause)):
            container.env.add(name=key, value=value)
        container.env.add(name="CHAOS_POD_UID").valueFrom.fieldRef.fieldPath = "metadata.uid"
        return made

    def _pods(self) -> Iterator[core.Pod]:
        for number in range(COUNTING):
            yield self._pod(f"counts-{number}", ["python3", "-ISc", _COUNT], "Always")
        for number in range(RESTARTING):
            pause = f"0.{number + 5:02}"
            yield self._pod(f"restarts-{number}", ["sh", "-c", _RESTART], "Always", number + 10, pause)
        for number in range(ENDING):
            yield self._pod(f"ends-{number}", ["sh", "-c", _END], "Never", number + 50, str(2 * number))
        for name in self._left:
            yield self._pod(name, ["sleep", "100000"], "Always")

    async def deploy(self, client: Client) -> None:
        """Creates the pods and waits until all have started. Raises: ApiError, TimeoutError."""
        for pod in self._pods():
            # A create whose answer was lost may have succeeded.
            with contextlib.suppress(AlreadyExists):
                await retry(partial(client.create, pod))
        async with asyncio.timeout(_SETTLE_SECONDS):
            while any(pod.status.phase in ("", "Pending") for pod in await self._now(client)):  # noqa: ASYNC110
                await asyncio.sleep(_POLL_SECONDS)

    async def delete_one(self, client: Client) -> None:
        """Deletes one of the leaves-* pods, if any is left."""
        if self._left:
            name = self._left.pop()
            self._deleted.append(name)
            await _delete(client, name)

    @staticmethod
    async def _now(client: Client) -> list[core.Pod]:
        found = await retry(lambda: client.list(POD, "default", labels="app=survivors"))
        pods: list[Any] = found.items
        return pods

    async def check(self, client: Client) -> list[str]:
        """Waits until the pods are as they should be. Returns what is wrong after _SETTLE_SECONDS."""
        (self._marks / "rest").touch()
        end = time.monotonic() + _SETTLE_SECONDS
        while True:
            try:
                wrong = self._wrong(await self._now(client))
            except (ApiError, Expired) as error:
                wrong = [str(error)]
            if not wrong or time.monotonic() > end:
                break
            await asyncio.sleep(_POLL_SECONDS)
        for number in range(COUNTING):
            wrong += await _gaps(client, f"counts-{number}")
        return wrong

    def _wrong(self, pods: list[core.Pod]) -> list[str]:
        wrong = []
        expected = COUNTING + RESTARTING + ENDING + len(self._left)
        if len(pods) != expected:
            names = [pod.metadata.name for pod in pods]
            wrong.append(f"{len(pods)} pods of {expected}; still there: {set(names) & set(self._deleted)}")
        for pod in pods:
            kind, _, number = pod.metadata.name.partition("-")
            status = next(iter(pod.status.containerStatuses), core.ContainerStatus())
            if kind == "restarts":
                wrong += self._compare_marks(pod, status, status.lastState, int(number) + 10)
                if not status.state.HasField("running"):
                    wrong.append(f"{pod.metadata.name} does not run")
            elif kind == "ends":
                wrong += self._compare_marks(pod, status, status.state, int(number) + 50)
            elif status.restartCount or not status.state.HasField("running"):
                wrong.append(f"{pod.metadata.name} was started {status.restartCount + 1} times")
        return wrong

    def _compare_marks(
        self, pod: core.Pod, status: core.ContainerStatus, state: core.ContainerState, code: int
    ) -> list[str]:
        """Compares restart count, exit code and message in the status with the container's marks."""
        name = pod.metadata.name
        runs = len((self._marks / name).read_text().splitlines())
        wrong = []
        if runs != status.restartCount + 1:
            wrong.append(f"{name} ran {runs} times, its status says {status.restartCount + 1}")
        ended = state.terminated
        if (ended.exitCode, ended.message.strip()) != (code, f"code {code}"):
            wrong.append(f"{name} ended with {code}, its status says {ended.exitCode} {ended.message!r}")
        return wrong

    async def remove(self, client: Client) -> None:
        """Deletes the pods and waits until they are gone. Raises: ApiError, TimeoutError."""
        for pod in await self._now(client):
            await _delete(client, pod.metadata.name)
        async with asyncio.timeout(_SETTLE_SECONDS):
            while await self._now(client):  # noqa: ASYNC110
                await asyncio.sleep(_POLL_SECONDS)


async def _delete(client: Client, name: str) -> None:
    with contextlib.suppress(NotFound):
        await retry(lambda: client.delete(POD, "default", name))


async def _gaps(client: Client, name: str) -> list[str]:
    """Numbers that the log of a counting pod lacks or has twice."""
    log = b"".join([piece async for piece in client.logs("default", name)]).split(b"\n")
    numbers = Counter(int(line) for line in log[:-1])
    missing = [number for number in range(max(numbers, default=0)) if number not in numbers]
    twice = [number for number, times in numbers.items() if times > 1]
    return [f"{name}'s log lacks {missing[:5]} and has {twice[:5]} twice"] if missing or twice else []
