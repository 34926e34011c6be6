"""In-place resize: changes the limits of a pod's control groups, and restarts containers that ask for it.

Each pod's worker has one `Resizing`. It calls `sync` when the manifest changes or a container starts or ends,
and `before_start` before each start of a container. The decisions are in `pod_model/lifecycle/resize.py`.

The kernel dictates the order of the changes. With cgroup v1 it refuses a CPU quota of a pod that is below
that of one of its containers. So the pod's limits are raised first, then those of the running containers
change, and the pod's limits are lowered last, when no container runs with its old ones any more.
"""

import asyncio
import errno
from collections.abc import Awaitable, Callable, Coroutine
from typing import Any

from orchestra.objects.pods.phases import FINISHED
from orchestra.objects.pods.resources import pod_amounts
from orchestra.pb import core
from orchestra_agent.pod_model.lifecycle import events, instructions, resize
from orchestra_agent.pod_model.lifecycle.plans import container_of
from orchestra_agent.pod_model.lifecycle.states import ContainerState, Phase, PodState
from orchestra_agent.pod_model.lifecycle.status import phase_of
from orchestra_agent.pod_model.spec.resources import container_limits, limits_of_pod
from orchestra_agent.pods.context import WorkerContext
from orchestra_agent.runtime.contract import ResourceLimits, RuntimeFailure, RuntimeLost

# A memory limit cannot go below what is in use. The container may free some later.
_RETRY_S = 5.0


class Resizing:
    """Brings the allocated resources in line with the manifest, when the node has enough.

    requests: the allocated requests of the whole pod.
    changed: called when the allocation or the progress of a resize may have changed.
    """

    def __init__(
        self,
        state: PodState,
        pod: core.Pod,
        context: WorkerContext,
        tell: Callable[[events.Event], Awaitable[None]],
        spawn: Callable[[Coroutine[Any, Any, None]], object],
        changed: Callable[[], None],
    ) -> None:
        self._state = state
        # The newest manifest.
        self.pod = pod
        self._context = context
        self._tell = tell
        self._spawn = spawn
        self._changed = changed
        self._retry: asyncio.TimerHandle | None = None
        self._lock = asyncio.Lock()
        # For each container, the newest run whose limits were given to the runtime.
        self._launched: dict[str, int] = {}
        resize.allocate_initial(state, pod)
        self.requests = pod_amounts(self.allocated().spec)

    def allocated(self) -> core.Pod:
        """The pod with its allocated resources, with which its containers start."""
        return resize.with_amounts(self.pod, self._state)

    @property
    def has_work(self) -> bool:
        """Whether a resize is requested, pending or in progress."""
        state = self._state
        return state.resize is not None or resize.is_in_progress(state) or resize.differs(state, self.pod)

    def close(self) -> None:
        """Cancels a retry."""
        if self._retry is not None:
            self._retry.cancel()

    def reconsider(self) -> None:
        """Retries a deferred resize, because another pod has ended or has shrunk."""
        if phase_of(self._state) in FINISHED:
            # Each report of a finished pod retries all deferred resizes, and a retry reports the pod again.
            return
        if self._state.resize is not None and self._state.resize[1] == "Deferred":
            self._spawn(self.sync())

    async def sync(self) -> None:
        """Takes a resize as far as is possible now."""
        async with self._lock:
            if resize.differs(self._state, self.pod):
                self._allocate()
            else:
                self._state.resize = None
            await self._apply()
        self._changed()

    async def before_start(self, container: str, run: int) -> None:
        """Gives the pod the limits that fit a container which is about to start with its allocation."""
        if resize.is_in_progress(self._state):
            self._launched.pop(container, None)
            await self.sync()
        self._launched[container] = run

    def _allocate(self) -> None:
        pod = self.pod
        state = self._state
        refused = resize.refusal(pod, self.allocated(), self._context.resources_for(pod.metadata.uid))
        if refused is not None:
            condition = (resize.PENDING, refused.reason, refused.message)
            if state.resize != condition:
                state.resize = condition
                event = instructions.RecordEvent("Warning", f"Resize{refused.reason}", refused.message, "")
                self._context.reporter.record(pod, event)
            return
        resize.allocate(state, pod)
        state.resize = None
        state.resize_generation = pod.metadata.generation
        state.resize_error = ""
        self.requests = pod_amounts(pod.spec)
        self._changed()
        self._context.pod_resized()

    async def _apply(self) -> None:
        """Applies the allocated resources, or notes why that fails and tries again later."""
        state = self._state
        if not resize.is_in_progress(state):
            return
        try:
            is_complete = await self._change_limits()
        except RuntimeLost:
            raise
        except RuntimeFailure as error:
            state.resize_error = str(error)
            self.close()
            self._retry = asyncio.get_running_loop().call_later(_RETRY_S, lambda: self._spawn(self.sync()))
            return
        state.resize_error = ""
        if is_complete:
            state.pod_limits = None
            message = resize.completion_message(self.allocated())
            self._context.record(self.pod, "Normal", "ResizeCompleted", message)

    async def _change_limits(self) -> bool:
        """Changes what can change now. Returns False if a container has yet to start or end.

        Raises: RuntimeFailure.
        """
        state = self._state
        after = self.allocated()
        pids = self._context.settings.pod_pids_max
        if state.pod_limits is None:
            before = limits_of_pod(resize.with_amounts(self.pod, state, applied=True), pids)
            state.pod_limits = (before.cpu_request, before.cpu_limit, before.memory)
        wanted = limits_of_pod(after, pids)
        await self._limit_pod(resize.looser(ResourceLimits(*state.pod_limits, pids), wanted))
        for c in state.containers:
            if not self._has_limits(c):
                c.applied = c.allocated
        in_place, restarting = resize.running_changes(state, after)
        for c in in_place:
            await self._limit(container_limits(after, container_of(after, c.plan.name)), c)
            c.applied = c.allocated
        for c in restarting:
            message = f"Container {c.plan.name} resize requires restart"
            await self._tell(events.Restart(c.plan.name, c.run, message))
        if any(c.applied != c.allocated for c in state.containers):
            return False
        await self._limit_pod(wanted)
        return True

    def _has_limits(self, c: ContainerState) -> bool:
        """Whether a container has a control group, or is getting one whose limits are already decided."""
        if c.phase is Phase.STARTING:
            return self._launched.get(c.plan.name) == c.run
        return c.runs

    async def _limit_pod(self, limits: ResourceLimits) -> None:
        amounts = (limits.cpu_request, limits.cpu_limit, limits.memory)
        if amounts != self._state.pod_limits:
            await self._limit(limits)
            self._state.pod_limits = amounts

    async def _limit(self, limits: ResourceLimits, c: ContainerState | None = None) -> None:
        """Sets the limits of a container, or else of the pod. Raises: RuntimeFailure, worded for users."""
        runtime = self._context.runtime
        uid = self.pod.metadata.uid
        group = uid if c is None else f"{uid}/{c.plan.name}/{c.run}"
        subject = "pod" if c is None else f'container "{c.plan.name}"'
        try:
            await runtime.set_limits(group, limits)
        except RuntimeLost:
            raise
        except RuntimeFailure as error:
            if error.errno != errno.EBUSY:
                raise RuntimeFailure(f"cannot set the {subject} limits: {error}") from None
            usage = (await runtime.stats(uid)).get(group)
            used = 0 if usage is None else usage.memory_bytes
            raise RuntimeFailure(resize.memory_in_use_message(subject, limits.memory, used)) from None
