"""Takes over the pods of the previous agent when an agent starts.

A worker saves its pod's checkpoint in the runtime before it acts, so running containers are never newer than
the checkpoint. Starts and stops that were decided but not done are done now, and missed exits are delivered.
"""

from collections.abc import Iterator

from orchestra.base.log import get_logger
from orchestra_agent.pod_model.lifecycle import checkpoint, events
from orchestra_agent.pod_model.lifecycle.machine import PodMachine
from orchestra_agent.pod_model.lifecycle.states import Phase, Stage
from orchestra_agent.pod_model.lifecycle.unknown_exits import SPAWNER_LOST
from orchestra_agent.pods.context import WorkerContext
from orchestra_agent.pods.messages import exit_event
from orchestra_agent.pods.registry import PodRegistry
from orchestra_agent.pods.worker_factory import new_worker
from orchestra_agent.runtime.contract import RecoveredState

log = get_logger("agent")


async def recover_pods(recovered: RecoveredState, context: WorkerContext, registry: PodRegistry) -> None:
    """Starts a worker for each recovered pod, and sends it the events that it has missed."""
    known: set[str] = set()
    for uid, text in recovered.checkpoints.items():
        try:
            machine, pod, ports = checkpoint.load(text, context.backoff)
        except (ValueError, KeyError, TypeError) as error:
            log.error("a pod's checkpoint cannot be read, stopping the pod", uid=uid, why=error)
            await context.runtime.delete_checkpoint(uid)
            continue
        known.add(uid)
        if uid not in recovered.sandboxes and machine.state.stage not in (
            Stage.OPENING,
            Stage.CLOSING,
            Stage.CLOSED,
        ):
            machine.lose_all(context.clock.wall_ns())
        missed = list(_missed_events(uid, machine, recovered, context.clock.wall_ns()))
        worker = registry.add(new_worker(pod, context, machine, ports))
        for event in missed:
            await worker.tell(event)
        await _repeat_stop_signals(uid, machine, recovered, context)
        current = {f"{uid}/{c.plan.name}/{c.run}" for c in machine.state.containers}
        for name in recovered.running:
            if name.startswith(f"{uid}/") and name not in current:
                log.error("killing a container that its pod's checkpoint does not have", container=name)
                await context.runtime.kill(name)
    for uid in recovered.sandboxes - known:
        await context.runtime.close_sandbox(uid)
    if len(registry):
        log.info(
            "took over the pods of the previous agent", pods=len(registry), running=len(recovered.running)
        )


async def _repeat_stop_signals(
    uid: str, machine: PodMachine, recovered: RecoveredState, context: WorkerContext
) -> None:
    """Sends stop signals that were decided but not sent. Never twice: some programs exit at once then."""
    for c in machine.state.containers:
        found = recovered.running.get(name := f"{uid}/{c.plan.name}/{c.run}")
        if c.phase is Phase.STOPPING and found is not None and not found.signalled:
            await context.runtime.signal(name, c.stop_signal)


def _missed_events(
    uid: str, machine: PodMachine, recovered: RecoveredState, now_ns: int
) -> Iterator[events.Event]:
    """Events since the checkpoint. Containers whose start was never requested go back to waiting."""
    ended = {found.container: found for found in recovered.exits}
    for c in machine.state.containers:
        name = f"{uid}/{c.plan.name}/{c.run}"
        if not c.live:
            continue
        if name in ended:
            yield exit_event(ended[name])
        elif name in recovered.running:
            if c.phase is Phase.STARTING:
                running = recovered.running[name]
                yield events.Started(c.plan.name, c.run, running.started_ns, running.user)
        elif c.phase is Phase.STARTING:
            # The agent died before it asked the runtime, or before it heard of a failure.
            c.run -= 1
            c.phase = Phase.WAITING if machine.state.stage in (Stage.OPENING, Stage.RUNNING) else Phase.DONE
        else:
            code, signal, reason, message = SPAWNER_LOST
            yield events.Exited(c.plan.name, c.run, code, signal, now_ns, message, reason=reason)
    if machine.state.stage is Stage.CLOSING:
        # The sandbox may be closed already. Closing it again does no harm.
        machine.state.stage = Stage.STOPPING
    elif machine.state.stage is Stage.CLOSED and machine.state.deleted:
        yield events.Delete(0, undrained=True)
