"""One pod's worker: an actor that carries out the instructions of the pod's state machine.

The outcomes go back to the machine as events, through the worker's mailbox.
"""

import asyncio
from collections.abc import Callable, Coroutine, Sequence
from functools import partial
from typing import Any, assert_never

from orchestra.aio.actor import Actor
from orchestra.base.log import get_logger
from orchestra.objects.pods.fencing import needs_lease
from orchestra.objects.pods.readiness import is_marked_node_lost, is_ready, readiness_gate_statuses
from orchestra.objects.pods.references import config_references
from orchestra.pb import agent_v1_pb2 as wire
from orchestra.pb import core
from orchestra_agent.node import user_ids
from orchestra_agent.pod_model.lifecycle import checkpoint, events, instructions, resize
from orchestra_agent.pod_model.lifecycle.machine import PodMachine
from orchestra_agent.pod_model.lifecycle.plans import NS, ephemeral_plan, plan_of
from orchestra_agent.pod_model.lifecycle.states import Phase, Stage
from orchestra_agent.pod_model.spec.admission import refusal
from orchestra_agent.pod_model.spec.configs import Key
from orchestra_agent.pod_model.spec.environment import HostPort
from orchestra_agent.pods.checkpoint_writer import CheckpointWriter
from orchestra_agent.pods.containers.pod_images import PodImages
from orchestra_agent.pods.containers.resizing import Resizing
from orchestra_agent.pods.containers.runner import Runs
from orchestra_agent.pods.context import WorkerContext
from orchestra_agent.pods.messages import AddressChanged, Message, PodChanged
from orchestra_agent.pods.pressure_admission import pressure_failure
from orchestra_agent.pods.reporting import StatusReporter
from orchestra_agent.pods.sandboxes.network_attachment import Attachment
from orchestra_agent.pods.sandboxes.sandbox import PodSandbox
from orchestra_agent.pods.timers import Timers
from orchestra_agent.runtime.contract import RuntimeFailure, RuntimeLost
from orchestra_agent.volumes.directory import PodDirectory
from orchestra_agent.volumes.persistent_volumes.pod_claims import VolumeAccess
from orchestra_agent.volumes.pod_volumes import PodVolumes
from orchestra_agent.volumes.tokens.pod_tokens import PodTokens

log = get_logger("agent.pod")

_MAILBOX_BOUND = 1024
# A resize in progress may be waiting for one of these.
_RUN_CHANGES = (events.Started, events.StartFailed, events.Exited)


class PodWorker(Actor[Message]):
    """One pod on this node. Give `run` to a supervisor.

    machine, ports: of a pod that ran before; None for a new one.
    state: written by the state machine, read by the rest of the agent.
    """

    def __init__(
        self,
        pod: core.Pod,
        context: WorkerContext,
        *,
        machine: PodMachine | None = None,
        ports: dict[str, list[HostPort]] | None = None,
    ) -> None:
        super().__init__(_MAILBOX_BOUND)
        self.uid: str = pod.metadata.uid
        self._pod = pod
        self._context = context
        self._machine = machine or PodMachine(plan_of(pod, context.backoff))
        self.state = self._machine.state
        self._resumes = machine is not None and machine.state.stage is not Stage.OPENING
        self.network = network = Attachment(pod, self.state, context, ports or {})
        self._directory = PodDirectory.of(context.settings.data_dir, pod)
        root = context.runtime.spawner_root
        self._tokens = tokens = PodTokens(
            pod,
            context.tokens,
            self._directory,
            root,
            self._sources_changed,
            partial(context.record, pod, "Warning", "TokenMissing"),
            network.masters,
        )
        self._volumes = PodVolumes(
            pod,
            self._directory,
            context.node,
            context.configs,
            root,
            tokens.projected,
            VolumeAccess(context.volumes, context.mount_namespace, partial(context.record, pod, "Normal")),
        )
        self._unsubscribe: Callable[[], None] = lambda: None
        self._images = PodImages(self.uid, self.state, context, self._fire)
        self._tasks: set[asyncio.Task[None]] = set()
        self._timers = Timers(self._fire)
        self.resizing = Resizing(self.state, pod, context, self.tell, self._spawn, self._resized)
        self._volumes.pod = allocated = self.resizing.allocated()
        self._runs = Runs(
            allocated, context, self._directory, self.tell, tokens, network, self._images, self.resizing
        )
        self._status = StatusReporter(pod, self.state, network, context)
        # Runs that were starting when a ConfigMap or the manifest changed: container -> run.
        self._overtaken: dict[str, int] = {}
        self._started = False
        self._opening: asyncio.Task[None] | None = None
        self._finished = False
        self._checkpoints = CheckpointWriter(context.runtime, pod.metadata.uid)
        self._sandbox = PodSandbox(
            pod,
            context,
            self._directory,
            self._volumes,
            self.resizing.allocated,
            self.tell,
            self._volume_failed,
            leased=machine is not None and machine.state.stage is not Stage.OPENING and needs_lease(pod),
        )

    # -- state ---------------------------------------------------------------------------------------

    @property
    def title(self) -> str:
        """namespace/name, for logs."""
        return f"{self._pod.metadata.namespace}/{self._pod.metadata.name}"

    @property
    def pod(self) -> core.Pod:
        """The newest manifest."""
        return self._pod

    @property
    def leased(self) -> bool:
        """Whether the pod runs and has to stop when the node's lease expires."""
        return self._sandbox.leased

    @property
    def directory(self) -> PodDirectory:
        """The pod's files."""
        return self._directory

    @property
    def runs(self) -> Runs:
        """Runs the containers."""
        return self._runs

    @property
    def context(self) -> WorkerContext:
        """What the agent provides to all workers."""
        return self._context

    @property
    def is_idle(self) -> bool:
        """Whether the worker has started, and has neither messages nor work under way."""
        return self._started and not self._tasks and not len(self.mailbox)

    def pod_report(self) -> wire.PodReport:
        """Builds the report with the current status."""
        return self._status.build(finished=self._finished)

    # -- actor ---------------------------------------------------------------------------------------

    async def started(self) -> None:
        if not self._started and not self._resumes:
            await self.network.choose()
        now = self._now()
        if self.state.stage is not Stage.CLOSED:
            self._unsubscribe = self._context.configs.subscribe(self._config_changed)
            self._tokens.start()
        if self._started or self._resumes:
            self._resumes = False
            self._started = True
            if self.state.stage is not Stage.OPENING:
                self._volumes.resume(is_open=self.state.stage is not Stage.CLOSED)
            self.network.reclaim()
            self._carry_out(self._machine.resume(now))
            if self.resizing.has_work:
                self._spawn(self.resizing.sync())
            return
        self._started = True
        failed = await self._admit()
        self._carry_out(self._machine.begin(now) if failed is None else self._machine.step(failed, now))

    async def _admit(self) -> events.PodFailed | None:
        """Reserves addresses and ports. Returns the failure of a pod that cannot run here."""
        runtime = self._context.runtime
        own_network = self.network.can_be_own
        rejected = refusal(
            self._pod,
            runtime.isolation,
            user_ids.machine_user(),
            own_network=own_network,
            lacks=runtime.unsupported,
            ids=user_ids.own.count,
        )
        rejected = rejected or pressure_failure(self._pod, self._context.pressures())
        rejected = rejected or resize.admission_failure(self._pod, self._context.resources_for(self.uid))
        if rejected is not None:
            return events.PodFailed(*rejected)
        return await self.network.reserve()

    def drained(self) -> None:
        """No node sends new connections to the pod: it may stop once it has taken up the last ones."""
        waiting = self._spawn(self.network.wait_for_answers())
        waiting.add_done_callback(lambda _: self._fire(events.TimerFired(events.Timer.DRAIN)))

    async def receive(self, message: Message) -> None:
        if isinstance(message, PodChanged):
            self._update(message.pod)
            self._images.follow(self._pod)
            self._save_checkpoint()
            return
        if isinstance(message, AddressChanged):
            self._runs.address_changed()
            self._report()
            return
        if isinstance(message, events.Exited):
            self._checkpoints.add_exit(self._runs.name(message.container, message.run))
            self._spawn(self._runs.delete_layer(message))
            message = self._runs.with_message(message)
        elif isinstance(message, events.Delete):
            self.network.ending()
        self._carry_out(self._machine.step(message, self._now()))
        self._images.follow(self._pod)
        if isinstance(message, _RUN_CHANGES) and resize.is_in_progress(self.state):
            self._spawn(self.resizing.sync())
        if (
            isinstance(message, events.StartFailed)
            and self._overtaken.pop(message.container, 0) == message.run
        ):
            # The change may have removed the cause. The retry has the number of the run before.
            self._fire(events.TimerFired(events.Timer.BACKOFF, message.container, message.run - 1))

    async def stopped(self) -> None:
        self._stop_background_work()

    def _stop_background_work(self) -> None:
        self._sandbox.stop_waiting()
        self._unsubscribe()
        self._timers.clear()
        self.resizing.close()
        self._status.cancel()
        self._runs.stop_all_probes()

    def _now(self) -> events.Moment:
        clock = self._context.clock
        return events.Moment(clock.wall_ns(), clock.monotonic_ns())

    def _update(self, pod: core.Pod) -> None:
        old, self._pod = self._pod, pod
        self.resizing.pod = self._sandbox.pod = self._status.pod = pod
        self._runs.pod = self._volumes.pod = self.resizing.allocated()
        if self.resizing.has_work:
            self._spawn(self.resizing.sync())
        if pod.metadata.HasField("deletionTimestamp"):
            grace_s = pod.metadata.deletionGracePeriodSeconds
            undrained = not self._context.reporter.connected
            event = events.Delete(grace_s * NS, undrained, is_ready(pod), self._context.drain_delay_ns)
            self._carry_out(self._machine.step(event, self._now()))
            return
        if (pod.metadata.labels, pod.metadata.annotations, pod.spec) != (
            old.metadata.labels, old.metadata.annotations, old.spec
        ):  # fmt: skip
            self._sources_changed()
        plans = (ephemeral_plan(container) for container in pod.spec.ephemeralContainers)
        new = tuple(plan for plan in plans if self.state.container(plan.name) is None)
        if new:
            self._directory.make(pod)
            self._carry_out(self._machine.step(events.ContainersAdded(new), self._now()))
        deadline_s = pod.spec.activeDeadlineSeconds
        if deadline_s != old.spec.activeDeadlineSeconds:
            self._carry_out(self._machine.step(events.DeadlineChanged(deadline_s * NS), self._now()))
        changed = pod.metadata.generation != old.metadata.generation or readiness_gate_statuses(
            pod
        ) != readiness_gate_statuses(old)
        if changed or is_marked_node_lost(pod):
            self._report()

    def _resized(self) -> None:
        """Shows the allocated resources to new containers, downward API volumes and the master."""
        self._runs.pod = self._volumes.pod = self.resizing.allocated()
        self._spawn(self._volumes.refresh())
        self._save_checkpoint()
        self._report()

    def _config_changed(self, key: Key | None) -> None:
        """A ConfigMap or Secret has changed. key: None when the initial list is complete."""
        if key is not None:
            kind, namespace, name = key
            if namespace != self._pod.metadata.namespace or (kind, name) not in config_references(self._pod):
                return
        self._sources_changed()

    def _sources_changed(self) -> None:
        """Updates volumes, and retries containers that failed because of their configuration."""
        self._spawn(self._volumes.refresh())
        self.retry_refused()

    def retry_refused(self) -> None:
        """Ends the back-off of containers that lacked their configuration or their image."""
        for c in self.state.containers:
            if c.phase is Phase.STARTING:
                self._overtaken[c.plan.name] = c.run
            elif c.config_refused and c.phase is Phase.BACKOFF:
                self._fire(events.TimerFired(events.Timer.BACKOFF, c.plan.name, c.run))

    # -- instructions --------------------------------------------------------------------------------

    def _save_checkpoint(self) -> None:
        """Saves the state from which the next agent continues."""
        if not self._finished:
            self._checkpoints.save(checkpoint.dump(self.state, self._pod, self.network.ports))

    def _carry_out(self, todo: Sequence[instructions.Instruction]) -> None:
        # First, so that running containers are never newer than the checkpoint.
        self._save_checkpoint()
        for instruction in todo:
            self._do(instruction)

    def _do(self, instruction: instructions.Instruction) -> None:
        match instruction:
            case instructions.Report():
                self._report()
            case instructions.Start():
                self._spawn(self._runs.start(instruction))
            case instructions.OpenSandbox():
                self._opening = self._spawn(self._sandbox.open(self.network))
            case instructions.CloseSandbox():
                self._stop_background_work()
                self._spawn(self._close())
            case instructions.Signal():
                name = self._runs.name(instruction.container, instruction.run)
                self._spawn(self._ignore_failure(self._context.runtime.signal(name, instruction.number)))
            case instructions.Kill():
                name = self._runs.name(instruction.container, instruction.run)
                self._spawn(self._ignore_failure(self._context.runtime.kill(name)))
            case instructions.RunHook():
                self._spawn(self._runs.run_hook(instruction))
            case instructions.StartProbes():
                self._runs.start_probes(instruction)
            case instructions.StopProbes():
                self._runs.stop_probes(instruction.container)
            case instructions.SetTimer():
                self._timers.set(instruction)
            case instructions.AwaitDrain():
                pass
            case instructions.RecordEvent():
                self._context.reporter.record(self._pod, instruction)
            case instructions.Finished():
                self._spawn(self._finish())
            case _ as never:
                assert_never(never)

    def _spawn(self, work: Coroutine[Any, Any, None]) -> asyncio.Task[None]:
        task = asyncio.get_running_loop().create_task(self._guard(work))
        self._tasks.add(task)
        task.add_done_callback(self._tasks.discard)
        return task

    async def _guard(self, work: Coroutine[Any, Any, None]) -> None:
        try:
            await work
        except RuntimeLost:
            # The agent restarts, because its exits() ends with the same error.
            log.error("lost the spawner", pod=self.title)
        except Exception as error:  # noqa: BLE001 - logs bugs instead of losing them
            log.error("a step of a pod failed", error, pod=self.title)

    def _fire(self, fired: events.Event) -> None:
        if not self.mailbox.closed:
            self._spawn(self.tell(fired))

    def _volume_failed(self, why: str) -> None:
        if not self.mailbox.closed:
            self._spawn(self.tell(events.SandboxFailed(why, waits=True)))

    async def _close(self) -> None:
        await self._volumes.close()
        if self._opening is not None:
            await asyncio.wait([self._opening])
        await self._sandbox.close()
        await self._volumes.release()
        self._tokens.remove()
        self.network.release()
        self._images.release()
        await self.tell(events.SandboxClosed())

    async def _ignore_failure(self, work: Coroutine[Any, Any, None]) -> None:
        """Awaits the sending of a signal, and only logs a failure: the container may have ended."""
        try:
            await work
        except RuntimeLost:
            raise
        except RuntimeFailure as error:
            log.debug("signal not delivered", pod=self.title, why=error)

    async def _finish(self) -> None:
        self._finished = True
        self._tokens.remove()
        await asyncio.to_thread(self._directory.remove)
        self._context.reporter.report(self.pod_report())
        await self._ignore_failure(self._context.runtime.delete_checkpoint(self.uid))
        self._context.reporter.finished(self.uid)
        self.mailbox.close()

    def _report(self) -> None:
        if not self._finished:
            self._status.send()
