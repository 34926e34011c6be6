"""Has the masters drain a node, and reports their progress. They decide everything (see drains_v1.proto)."""

import asyncio
from collections.abc import Callable
from dataclasses import dataclass
from typing import Final

from orchestra.aio.backoff import Backoff
from orchestra.base.errors import DeadlineExceeded, NotSupported, Reported, Unavailable
from orchestra.client.client import Client
from orchestra.pb.drains_v1_pb2 import DrainedPod, DrainProgress, DrainRequest

# A callback that prints one line for the user.
Say = Callable[[str], None]

# The shortest and the longest pause between two steps.
_POLL_MS: Final = (50, 1000)
# The drain fails if no master has answered for this long, which is far longer than an election takes.
_OUTAGE_SECONDS: Final = 120


@dataclass(frozen=True, slots=True)
class DrainOptions:
    """The flags of `orchestra drain`. Most are those of `kubectl drain`."""

    force: bool = False
    ignore_daemonsets: bool = False
    delete_emptydir_data: bool = False
    disable_eviction: bool = False
    pod_selector: str = ""
    grace_seconds: int | None = None
    timeout_seconds: float | None = None
    # Pods whose deletionTimestamp is before this time are ignored. In nanoseconds since the Unix epoch; 0
    # ignores none.
    skip_deleted_before_ns: int = 0
    # "", "client" or "server".
    dry_run: str = ""
    # How long to wait for replacement pods before going on without them. 0 does not wait, and None waits
    # indefinitely.
    patience_seconds: float | None = 0


async def drain(client: Client, node: str, options: DrainOptions, say: Say, warn: Say) -> None:
    """Drains a node that the caller has cordoned, and returns once its machine can be switched off.

    `say` prints progress, and `warn` prints warnings.

    Raises: Reported, an error with a line for each problem, after the timeout, if a volume's last copy fails,
    or if a pod prevents the drain. In the last case nothing is evicted. ApiError if a request fails.
    """
    request = DrainRequest(
        node=node,
        mode=DrainRequest.DRY_RUN if options.dry_run == "server" else DrainRequest.PREVIEW,
        force=options.force,
        accepts_single_copies=options.force,
        ignore_daemonsets=options.ignore_daemonsets,
        delete_emptydir_data=options.delete_emptydir_data,
        disable_eviction=options.disable_eviction,
        pod_selector=options.pod_selector,
        grace_seconds=options.grace_seconds,
        skip_deleted_before_ns=options.skip_deleted_before_ns,
        patience_seconds=options.patience_seconds,
    )
    printer = _ProgressPrinter(options, say, warn)
    backoff = Backoff(*_POLL_MS)
    progress = DrainProgress()
    try:
        async with asyncio.timeout(options.timeout_seconds):
            while True:
                before = progress
                progress = await _step(client, request)
                printer.show(progress)
                # Even an empty node gets a step in the mode EVICT, which puts the drain into the history.
                is_finished = progress.is_drained and request.mode == DrainRequest.EVICT
                if progress.failures or is_finished or options.dry_run:
                    break
                request.mode = DrainRequest.EVICT
                request.state.CopyFrom(progress.state)
                if progress != before:
                    backoff.reset()
                await asyncio.sleep(backoff.next_ms() / 1000)
        problems = list(progress.failures)
    except TimeoutError:
        waits = {_subject(pod): pod.reason or "it is still stopping" for pod in progress.pods}
        waits |= sorted(progress.waits.items())
        problems = [f"timed out waiting for {subject}: {why}" for subject, why in waits.items()]
        problems = problems or ["timed out waiting for a master to answer"]
    if problems:
        raise Reported([f'error: unable to drain node "{node}": {line}' for line in problems])


async def _step(client: Client, request: DrainRequest) -> DrainProgress:
    now = asyncio.get_running_loop().time
    give_up_at = now() + _OUTAGE_SECONDS
    while True:
        try:
            return await client.drain_step(request)
        except NotSupported:
            raise NotSupported(
                "the leading master is older than 0.8.0: upgrade the masters with `orchestra fleet upgrade`, "
                "or run this command on the leader's machine"
            ) from None
        except (Unavailable, DeadlineExceeded):
            if now() > give_up_at:
                raise
        await asyncio.sleep(_POLL_MS[1] / 1000)


def _subject(pod: DrainedPod) -> str:
    return f"pod {pod.namespace}/{pod.name}"


class _ProgressPrinter:
    """Prints what is new in each response."""

    def __init__(self, options: DrainOptions, say: Say, warn: Say) -> None:
        self._verbs = ("deleting", "deleted") if options.disable_eviction else ("evicting", "evicted")
        self._say = say
        self._warn = warn
        # The pods of the last response, by uid.
        self._pods: dict[str, DrainedPod] = {}
        self._warned: set[str] = set()

    def _warn_once(self, line: str, key: str = "") -> None:
        if (key or line) not in self._warned:
            self._warned.add(key or line)
            self._warn(line)

    def show(self, progress: DrainProgress) -> None:
        for application, why in sorted(progress.immovable.items()):
            self._warn_once(f"Warning: {application} cannot move: {why}")
        if progress.failures and (progress.pods or not progress.HasField("state")):
            return
        ongoing, done = self._verbs
        pods = {pod.uid: pod for pod in progress.pods}
        for uid, pod in self._pods.items():
            if uid not in pods:
                self._say(f"pod/{pod.name} {done}")
        for warning in progress.warnings:
            self._warn_once(f"Warning: {warning}")
        for uid, pod in pods.items():
            if uid not in self._pods:
                self._say(f"{ongoing} {_subject(pod)}")
            if pod.reason:
                self._warn_once(f"{_subject(pod)} has to wait: {pod.reason}")
        self._pods = pods
        for subject, why in sorted(progress.waits.items()):
            self._warn_once(f"waiting for {subject}: {why}", key=subject)
