"""The worker of one pod: an actor that does all I/O for the pod.

The pod's state machine makes the decisions. The worker feeds it events and carries out the instructions that
it returns, mostly in background tasks. Their outcomes come back as events, through the worker's mailbox. A
lowercase "event" is always an input of the state machine, and not a Kubernetes Event.
"""

import asyncio
from collections import defaultdict
from collections.abc import Callable, Coroutine, Sequence
from functools import cached_property
from typing import TYPE_CHECKING, Any, assert_never

from orchestra.aio.actor import MessageActor
from orchestra.aio.waiting import spawn
from orchestra.base.log import get_logger
from orchestra.base.units import NS_PER_SECOND
from orchestra.objects.pods.isolation import DOCKER_OPTIONS
from orchestra.objects.pods.network import POLICY_NOT_ENFORCED
from orchestra.objects.pods.readiness import is_marked_node_lost, is_ready, readiness_gate_statuses
from orchestra.objects.pods.references import FOLDER_RECORDS, config_references, needs_folder_records
from orchestra.objects.pods.static_pods import is_static
from orchestra.pb import agent_v1_pb2 as wire
from orchestra.pb import core
from orchestra_agent.node.operations import OPERATIONS
from orchestra_agent.pod_model.lifecycle import checkpoint, events, instructions, resize
from orchestra_agent.pod_model.lifecycle.machine import PodMachine
from orchestra_agent.pod_model.lifecycle.plans import ephemeral_plan, plan_of, with_new_image
from orchestra_agent.pod_model.lifecycle.states import Phase, Stage
from orchestra_agent.pod_model.spec.configs import ConfigKey, NotKnownYet
from orchestra_agent.pod_model.spec.environment import HostPort
from orchestra_agent.pods.checkpoint_writer import CheckpointWriter
from orchestra_agent.pods.containers.pod_images import PodImages
from orchestra_agent.pods.containers.resizing import PodResizer
from orchestra_agent.pods.containers.runner import ContainerRunner
from orchestra_agent.pods.context import WorkerContext
from orchestra_agent.pods.messages import AddressChanged, Message, NetworkChanged, PodChanged
from orchestra_agent.pods.provisioning import PodProvisioner
from orchestra_agent.pods.reporting import StatusReporter
from orchestra_agent.pods.sandboxes.network_attachment import NetworkAttachment
from orchestra_agent.pods.start_meter import StartMeter
from orchestra_agent.pods.timers import Timers
from orchestra_agent.runtime.contract import RuntimeFailure, RuntimeLost
from orchestra_agent.volumes.directory import PodDirectory
from orchestra_agent.volumes.failures import PodRejected, VolumeFailure

if TYPE_CHECKING:
    from orchestra_agent.pods.containers.user_requests import ProcessControl

log = get_logger("agent.pod")

_MAILBOX_BOUND = 1024
# The events after which a resize in progress may be able to continue.
_RESIZE_TRIGGERS = (events.Started, events.StartFailed, events.Exited)


class PodWorker(MessageActor[Message]):
    """Runs one pod on this node. A task supervisor calls the actor's `run`, and again if that fails.

    `machine` and `ports` (those of each container) are the restored state of a pod that has run before, and
    None for a new pod.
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
        # Written by the state machine, and read by the rest of the agent.
        self.state = self._machine.state
        # Whether the pod's sandbox was opened before this worker was created, so that it skips admission.
        self._is_resumed = machine is not None and machine.state.stage is not Stage.OPENING
        self.network = network = NetworkAttachment(pod, self.state, context, ports or {})
        self._unsubscribe: Callable[[], None] = lambda: None
        self.images = PodImages(self.uid, self.state, context, self._send_soon)
        # By the container's name: held during its start, and while a copy has mounted its files.
        self.starting: defaultdict[str, asyncio.Lock] = defaultdict(asyncio.Lock)
        self._tasks: set[asyncio.Task[None]] = set()
        # The tasks in `_tasks` that delete the writable layer of a container's run.
        self._layer_deletions: set[asyncio.Task[None]] = set()
        self._timers = Timers(self._send_soon)
        self.resizer = PodResizer(self.state, pod, context, self.tell, self._spawn, self._on_resized)
        self._provisioner = provisioner = PodProvisioner(
            pod,
            self.state,
            context,
            network,
            self.images,
            allocated=self.resizer.allocated,
            send=self.tell,
            send_soon=self._send_soon,
            credentials_changed=self._sources_changed,
            is_open=self._is_resumed,
        )
        self._volumes = provisioner.volumes
        self._runner = ContainerRunner(
            self.resizer.allocated(),
            context,
            provisioner.directory,
            self.tell,
            provisioner.tokens,
            network,
            self.images,
            self.resizer,
        )
        self._devices = self._runner.devices = provisioner.devices
        self._status = StatusReporter(pod, self.state, network, context, self._devices)
        # The run of each container that was starting when its configuration changed. If that start fails, it
        # may have used the old configuration, and is retried at once.
        self._stale_starts: dict[str, int] = {}
        # Whether `started` has run before. It runs again if the supervisor restarts the actor after an error.
        self._started = False
        # Set from the pod's admission until all its containers have started.
        self._start_meter: StartMeter | None = None
        self._opening: asyncio.Task[None] | None = None
        self._discarding: asyncio.Task[None] | None = None
        self._finishing: asyncio.Task[None] | None = None
        # Whether the pod was deleted and is being removed. It then gets no more checkpoints or statuses.
        self._finished = False
        # Whether the pod stops only because the agent or its machine shuts down.
        self._is_shutdown = False
        self._checkpoints = CheckpointWriter(context.runtime, pod.metadata.uid)

    # -- state ---------------------------------------------------------------------------------------

    @property
    def title(self) -> str:
        """The pod's `namespace/name`, for messages."""
        return f"{self._pod.metadata.namespace}/{self._pod.metadata.name}"

    @property
    def pod(self) -> core.Pod:
        """The newest manifest."""
        return self._pod

    @property
    def leased(self) -> bool:
        """Whether the pod is killed when the node's lease expires (by default after 30 s without a master).

        That applies to pods with the annotation `orchestra.dev/at-most-one: "true"`, which the StatefulSet
        controller sets.
        """
        return self._provisioner.sandbox.leased

    @property
    def directory(self) -> PodDirectory:
        return self._provisioner.directory

    @property
    def runner(self) -> ContainerRunner:
        return self._runner

    @property
    def context(self) -> WorkerContext:
        return self._context

    @property
    def is_idle(self) -> bool:
        """Whether the worker has started, and has neither queued messages nor background tasks."""
        return self._started and not self._tasks and not len(self.mailbox)

    @property
    def is_abandoned(self) -> bool:
        return self._status.is_abandoned

    @property
    def may_write_remotely(self) -> bool:
        """Whether storage that other nodes can mount too may still get writes of this pod."""
        return self._volumes.may_write_remotely(is_released=self.state.stage is Stage.CLOSED)

    def abandon(self) -> None:
        """Reports a deleted pod as finished before its clean-up. None of its code may ever run again."""
        log.warning("a deleted pod has stopped, but its clean-up waits for a failed disk", pod=self.title)
        self._status.is_abandoned = True
        self._status.send_now()

    def pod_report(self) -> wire.PodReport:
        """Builds the report with the current status."""
        return self._status.build(finished=self._finished)

    def pod_with_status(self) -> core.Pod:
        """Returns a copy of the manifest, with the current status."""
        return core.Pod(metadata=self._pod.metadata, spec=self._pod.spec, status=self.pod_report().status)

    # -- actor ---------------------------------------------------------------------------------------

    async def started(self) -> None:
        if not self._started and not self._is_resumed:
            await self.network.choose_network()
        now = self._now()
        if self.state.stage is not Stage.CLOSED:
            self._unsubscribe = self._context.configs.subscribe(self._config_changed)
            self._provisioner.tokens.start()
            if self._provisioner.certificates is not None:
                self._spawn(self._provisioner.certificates.start())
        if self._started or self._is_resumed:
            self._is_resumed = False
            self._started = True
            if self.state.stage is not Stage.OPENING:
                self._volumes.resume(is_running=self.state.stage is not Stage.CLOSED)
            if self.state.stage not in (Stage.OPENING, Stage.CLOSED):
                self._spawn(self._adopt_host_folders())
            self.network.reclaim()
            self._carry_out(self._machine.resume(now))
            self._apply_requests(self._pod)
            self._offer_pod_network()
            if self.resizer.has_work:
                self._spawn(self.resizer.sync())
            return
        self._started = True
        rejection = await self._provisioner.admit()
        if rejection is None:
            self._start_meter = StartMeter(self._pod, self.state)
            self._carry_out(self._machine.begin(now))
            self._apply_requests(self._pod)
        else:
            self._carry_out(self._machine.step(rejection, now))

    def drained(self) -> None:
        """Handles the master's confirmation that no node routes new connections to the deleted pod any more.

        The pod's server may not have accepted the last connections yet. So the worker waits, for about a
        second at most, until the pod has sent data on each open connection. Then it fires the state machine's
        DRAIN timer early, which stops the containers.
        """
        waiting = self._spawn(self.network.wait_for_open_connections())
        waiting.add_done_callback(lambda _: self._send_soon(events.TimerFired(events.Timer.DRAIN)))

    async def receive(self, message: Message) -> None:
        if isinstance(message, events.Exited):
            message = await self._runner.with_termination_message(message)
        with OPERATIONS.pod_worker("update" if isinstance(message, PodChanged) else "sync"):
            self._handle(message)
        if self._start_meter is not None and self._start_meter.has_ended_with(message):
            self._start_meter = None

    def _handle(self, message: Message) -> None:
        if isinstance(message, PodChanged):
            self._update(message.pod)
            self.images.update(self._pod)
            self._save_checkpoint()
            self._context.reporter.manifest_changed(self.uid)
            return
        if isinstance(message, NetworkChanged):
            self._offer_pod_network()
            return
        if isinstance(message, AddressChanged):
            self._runner.address_changed()
            self.report()
            return
        if self._devices is not None and isinstance(message, (events.Exited, events.StartFailed)):
            self._spawn(self._devices.run_ended(message.container, message.run))
        if isinstance(message, events.Exited):
            # The runtime remembers an exit until a checkpoint acknowledges it, as the next one now will.
            self._checkpoints.add_exit(self._runner.name(message.container, message.run))
            deletion = self._spawn(self._runner.delete_layer(message))
            self._layer_deletions.add(deletion)
            deletion.add_done_callback(self._layer_deletions.discard)
        elif isinstance(message, events.PodDeleted):
            self._is_shutdown = message.is_shutdown
            self.network.mark_terminating()
        self._carry_out(self._machine.step(message, self._now()))
        self._offer_pod_network()
        self.images.update(self._pod)
        if isinstance(message, _RESIZE_TRIGGERS) and resize.is_in_progress(self.state):
            self._spawn(self.resizer.sync())
        if (
            isinstance(message, events.StartFailed)
            and self._stale_starts.pop(message.container, 0) == message.run
        ):
            # The new configuration may fix the failure, so skip the back-off. A start that failed for lack of
            # an image or configuration does not count as a run, so the container is back at run `run - 1`.
            self._send_soon(events.TimerFired(events.Timer.BACKOFF, message.container, message.run - 1))

    def _offer_pod_network(self) -> None:
        """Lets the state machine move a pod from the node's network. An unprotected pod moves or fails."""
        if self.state.stage is Stage.RUNNING and self.network.can_move_to_pod_network:
            # A static pod may be what the node needs to reach a master.
            event = events.PodNetworkReady(is_static(self._pod) or self.state.predates_pod_network)
            if pending := self._machine.step(event, self._now()):
                self._carry_out(pending)
        if self.state.stage is Stage.RUNNING and self.network.is_unprotected:
            why = "Pod was stopped: a NetworkPolicy selects it, and its node cannot enforce that"
            self._carry_out(self._machine.step(events.PodFailed(POLICY_NOT_ENFORCED, why), self._now()))

    async def stopped(self) -> None:
        self._stop_background_work()

    def _stop_background_work(self) -> None:
        self._provisioner.stop_waiting()
        self._unsubscribe()
        self._timers.clear()
        self.resizer.close()
        self._status.cancel()
        self._runner.stop_all_probes()

    def _now(self) -> events.Moment:
        clock = self._context.clock
        return events.Moment(clock.wall_ns(), clock.monotonic_ns())

    def _update(self, pod: core.Pod) -> None:
        """Applies a new version of the manifest, which may delete the pod, resize it, or add containers."""
        old, self._pod = self._pod, pod
        self.network.update(pod)
        self.resizer.pod = self._provisioner.sandbox.pod = self._status.pod = pod
        self._runner.pod = self._volumes.pod = self.resizer.allocated()
        if self.resizer.has_work:
            self._spawn(self.resizer.sync())
        if pod.metadata.HasField("deletionTimestamp"):
            grace_s = pod.metadata.deletionGracePeriodSeconds
            event = events.PodDeleted(
                grace_s * NS_PER_SECOND,
                # Without a connection, the master's confirmation of the drain could not arrive.
                skip_drain=not (self._context.reporter.connected or self.state.deleted),
                # Services route to a pod whose stored status is ready, even if its probe has failed since.
                is_ready_in_api=is_ready(pod),
                extra_drain_ns=self._context.drain_delay_ns,
            )
            self._carry_out(self._machine.step(event, self._now()))
            return
        if (pod.metadata.labels, pod.metadata.annotations, pod.spec) != (
            old.metadata.labels, old.metadata.annotations, old.spec
        ):  # fmt: skip
            self._sources_changed()
            self._apply_requests(old)
        if renewed := with_new_image(old, pod):
            self._carry_out(self._machine.step(events.ContainersChanged(renewed), self._now()))
        plans = (ephemeral_plan(container) for container in pod.spec.ephemeralContainers)
        new = tuple(plan for plan in plans if self.state.container(plan.name) is None)
        if new:
            self._carry_out(self._machine.step(events.ContainersAdded(new), self._now()))
        deadline_s = pod.spec.activeDeadlineSeconds
        if deadline_s != old.spec.activeDeadlineSeconds:
            self._carry_out(
                self._machine.step(events.DeadlineChanged(deadline_s * NS_PER_SECOND), self._now())
            )
        if (
            pod.metadata.generation != old.metadata.generation
            or readiness_gate_statuses(pod) != readiness_gate_statuses(old)
            # The master has marked the pod as not ready while it could not reach this node.
            or is_marked_node_lost(pod)
        ):
            self.report()

    def _apply_requests(self, old: core.Pod) -> None:
        """Acts on the annotations that stop, pause, restart and signal containers."""
        pod = self._pod
        if (
            DOCKER_OPTIONS not in pod.metadata.annotations
            and pod.metadata.annotations == old.metadata.annotations
        ):
            return
        from orchestra_agent.pods.containers import user_requests

        requested: list[events.Event] = [user_requests.requested_states(pod, self.state)]
        requested += user_requests.requested_restarts(old, pod, self.state)
        for event in requested:
            if pending := self._machine.step(event, self._now()):
                self._carry_out(pending)
        for signal in user_requests.requested_signals(old, pod, self.state):
            self._spawn(self._send_signal(signal))

    @cached_property
    def _processes(self) -> "ProcessControl":
        from orchestra_agent.pods.containers.user_requests import ProcessControl

        return ProcessControl(self.uid, self._context)

    async def _send_signal(self, signal: events.SignalSent) -> None:
        await self._processes.send_signal(signal)
        self._send_soon(signal)

    async def _set_frozen(self, instruction: instructions.SetFrozen) -> None:
        self._send_soon(await self._processes.set_frozen(instruction))

    def _on_resized(self) -> None:
        """Passes the newly allocated resources to future containers, downward API volumes and the master."""
        self._runner.pod = self._volumes.pod = self.resizer.allocated()
        self._spawn(self._volumes.refresh())
        self._save_checkpoint()
        self.report()

    async def _adopt_host_folders(self) -> None:
        if (data := self._volumes.data) is not None:
            await data.adopt_folders(self.state.start_time_ns / NS_PER_SECOND)
            self._note_running()

    def _note_running(self) -> None:
        if (data := self._volumes.data) is not None:
            data.set_running(is_running=any(each.is_running for each in self.state.containers))

    def _config_changed(self, key: ConfigKey | None) -> None:
        """Handles a change of any ConfigMap or Secret. `key` is None when their initial list is complete."""
        if key is not None:
            kind, namespace, name = key
            if namespace != self._pod.metadata.namespace:
                return
            is_records = name == FOLDER_RECORDS and needs_folder_records(self._pod)
            if not is_records and (kind, name) not in config_references(self._pod):
                return
        self._sources_changed()

    def _sources_changed(self) -> None:
        """Handles a changed pod, ConfigMap, Secret or token: refreshes volumes, retries blocked starts."""
        self._spawn(self._volumes.refresh())
        self.retry_blocked_starts()

    def retry_blocked_starts(self) -> None:
        """Ends the back-off of containers that could not start for lack of their configuration or image."""
        for container in self.state.containers:
            if container.phase is Phase.STARTING:
                self._stale_starts[container.plan.name] = container.run
            elif container.start_blocked and container.phase is Phase.BACKOFF:
                self._send_soon(events.TimerFired(events.Timer.BACKOFF, container.plan.name, container.run))

    # -- instructions --------------------------------------------------------------------------------

    def _save_checkpoint(self) -> None:
        """Saves the state from which the agent continues after it restarts."""
        if not self._finished:
            self._checkpoints.save(checkpoint.dump(self.state, self._pod, self.network.ports))

    def _carry_out(self, pending: Sequence[instructions.Instruction]) -> None:
        # The checkpoint is saved first, so that it has every container that the runtime may be running.
        self._save_checkpoint()
        for instruction in pending:
            self._carry_out_one(instruction)

    def _carry_out_one(self, instruction: instructions.Instruction) -> None:
        match instruction:
            case instructions.ReportStatus():
                self.report()
            case instructions.StartContainer():
                self._spawn(self._start_container(instruction))
            case instructions.OpenSandbox():
                self._opening = self._spawn(self._provisioner.open())
            case instructions.DiscardSandbox():
                # A late event repeats the instruction.
                if self._discarding is None or self._discarding.done():
                    self._discarding = self._spawn(self._provisioner.discard_sandbox())
            case instructions.CloseSandbox():
                self._stop_background_work()
                self._spawn(self._provisioner.close(after=(self._discarding, self._opening)))
            case instructions.SignalContainer():
                name = self._runner.name(instruction.container, instruction.run)
                container = self.state.container(instruction.container)
                assert container is not None
                grace_s = container.grace_left_s(self._now().monotonic_ns)
                signalling = self._context.runtime.signal(name, instruction.number, grace_s)
                self._spawn(self._stop_container(signalling))
            case instructions.KillContainer():
                name = self._runner.name(instruction.container, instruction.run)
                self._spawn(self._stop_container(self._context.runtime.kill(name)))
            case instructions.SetFrozen():
                self._spawn(self._set_frozen(instruction))
            case instructions.RunHook():
                self._spawn(self._runner.run_hook(instruction))
            case instructions.StartProbes():
                self._runner.start_probes(instruction)
            case instructions.StopProbes():
                self._runner.stop_probes(instruction.container)
            case instructions.SetTimer():
                self._timers.set(instruction)
            case instructions.AwaitDrain():
                # There is nothing to do. The state machine waits for the DRAIN timer, which `drained` may
                # fire early.
                pass
            case instructions.RecordEvent():
                self._context.reporter.record(self._pod, instruction)
            case instructions.RemovePod():
                # A repeated deletion repeats the instruction.
                if self._finishing is None or self._finishing.done():
                    self._finishing = self._spawn(self._finish())
            case _ as never:
                assert_never(never)

    async def _start_container(self, instruction: instructions.StartContainer) -> None:
        await self.network.wait_for_own_name(self._status.send_now)
        name = instruction.container
        try:
            if any(each.plan.name == name for each in self.state.ephemeral_containers):
                await asyncio.to_thread(self.directory.make, self._pod)
                await self._volumes.provide_for_added_container(name, self.retry_blocked_starts)
            elif self._volumes.data is not None:
                # As in Docker, a start creates a missing folder, unless it had data.
                is_compose = DOCKER_OPTIONS in self._pod.metadata.annotations
                await self._volumes.data.check_before_start(creates_host_paths=is_compose)
        except (VolumeFailure, NotKnownYet, PodRejected, OSError) as error:
            await self.tell(events.StartFailed(name, instruction.run, events.CONFIG_ERROR, str(error)))
            return
        async with self.starting[name]:
            # A mount with a subPath keeps the content that its file has at the start.
            await self._volumes.wait_until_refreshed()
            await self._runner.start(instruction)

    def _spawn(self, work: Coroutine[Any, Any, None]) -> asyncio.Task[None]:
        return spawn(self._log_errors(work), "pod step", group=self._tasks)

    async def _log_errors(self, work: Coroutine[Any, Any, None]) -> None:
        try:
            await work
        except RuntimeLost:
            # The spawner has exited. Logging is enough: the agent also notices that elsewhere, and restarts.
            log.error("lost the spawner", pod=self.title)
        except Exception as error:  # noqa: BLE001 - logs bugs instead of losing them
            log.error("a step of a pod failed", error, pod=self.title)

    def _send_soon(self, event: events.Event) -> None:
        """Sends an event to this worker without waiting. Does nothing if the worker has stopped."""
        if not self.mailbox.closed:
            self._spawn(self.tell(event))

    async def _stop_container(self, request: Coroutine[Any, Any, None]) -> None:
        with OPERATIONS.runtime("stop_container"):
            await self._ignore_failure(request)

    async def _ignore_failure(self, work: Coroutine[Any, Any, None]) -> None:
        """Awaits a request to the runtime, and only logs a failure, because its target may be gone."""
        try:
            await work
        except RuntimeLost:
            raise
        except RuntimeFailure as error:
            log.debug("signal not delivered", pod=self.title, why=error)

    async def _finish(self) -> None:
        """Removes a deleted pod's files and checkpoint, sends its last status, and ends the worker."""
        # Until then the pod stays in the API as Terminating, which keeps its claims from being deleted.
        await self._volumes.wait_until_unpublished()
        self._finished = True
        self._provisioner.remove_credentials()
        # The layers are in the pod's directory. Two threads that remove one tree may each leave a part of it.
        if self._layer_deletions:
            await asyncio.wait(self._layer_deletions)
        await self._context.keep_logs(self._pod, self.pod_report().status)
        metadata = self._pod.metadata
        returns = self._is_shutdown and not metadata.HasField("deletionTimestamp")
        has_empty_dir = any(each.volumeSource.HasField("emptyDir") for each in self._pod.spec.volumes)
        keeps_files = returns and (has_empty_dir or DOCKER_OPTIONS in metadata.annotations)
        async with self._runner.linking_log:
            if keeps_files:
                await asyncio.to_thread(self.directory.remove_until_next_start, self._pod)
            else:
                await asyncio.to_thread(self.directory.remove)
        self._context.reporter.report(self.pod_report())
        await self._ignore_failure(self._context.runtime.delete_checkpoint(self.uid))
        # This makes the agent forget the pod and its worker.
        self._context.reporter.finished(self.uid)
        self.mailbox.close()

    def report_device_health(self) -> None:
        """Reports the pod's status if the health of its devices has changed."""
        if self._status.has_new_device_health():
            self.report()

    def report(self) -> None:
        """Reports the pod's status, unless the pod is being removed."""
        if not self._finished:
            self._note_running()
            self._status.send()
