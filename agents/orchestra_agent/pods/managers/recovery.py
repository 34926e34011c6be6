"""Takes over the running pods when the agent has restarted.

A pod's worker saves its checkpoint in the spawner before it acts, so the checkpoint has every container that
may be running. Starts and stops that were decided but not carried out are carried out now, and each worker is
told which of its containers have exited while the agent was down.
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
    restored_uids: set[str] = set()
    for uid, text in recovered.checkpoints.items():
        try:
            machine, pod, host_ports = checkpoint.load(text, context.backoff)
        except (ValueError, KeyError, TypeError) as error:
            log.error("a pod's checkpoint cannot be read, stopping the pod", uid=uid, why=error)
            await context.runtime.delete_checkpoint(uid)
            continue
        restored_uids.add(uid)
        needs_sandbox = machine.state.stage not in (Stage.OPENING, Stage.CLOSING, Stage.CLOSED)
        if needs_sandbox and uid not in recovered.sandboxes:
            # The node has rebooted or the spawner has died, so the pod's containers are recorded as ended.
            machine.mark_containers_lost(context.clock.wall_ns())
        missed = list(_missed_events(uid, machine, recovered, context.clock.wall_ns()))
        worker = registry.add(new_worker(pod, context, machine, host_ports))
        for event in missed:
            await worker.tell(event)
        await _repeat_stop_signals(uid, machine, recovered, context)
        current = {f"{uid}/{container.plan.name}/{container.run}" for container in machine.state.containers}
        for name in recovered.running:
            if name.startswith(f"{uid}/") and name not in current:
                log.error("killing a container that its pod's checkpoint does not have", container=name)
                await context.runtime.kill(name)
    # Remove the sandboxes of pods that have no readable checkpoint.
    for uid in recovered.sandboxes - restored_uids:
        await context.runtime.close_sandbox(uid)
    if len(registry):
        log.info(
            "took over the pods of the previous agent", pods=len(registry), running=len(recovered.running)
        )


async def _repeat_stop_signals(
    uid: str, machine: PodMachine, recovered: RecoveredState, context: WorkerContext
) -> None:
    """Sends the stop signals that were decided but not sent.

    No signal is sent twice, because some programs abort their graceful shutdown at a second signal.
    """
    for container in machine.state.containers:
        name = f"{uid}/{container.plan.name}/{container.run}"
        running = recovered.running.get(name)
        if container.phase is Phase.STOPPING and running is not None and not running.signalled:
            grace_s = container.grace_left_s(context.clock.monotonic_ns())
            await context.runtime.signal(name, container.stop_signal, grace_s)


def _missed_events(
    uid: str, machine: PodMachine, recovered: RecoveredState, now_ns: int
) -> Iterator[events.Event]:
    """Yields the events that have happened since the checkpoint.

    It also changes `machine.state`, so that the start of a container or the removal of the sandbox is
    repeated if the request may not have reached the runtime.
    """
    exits = {each.container: each for each in recovered.exits}
    for container in machine.state.containers:
        name = f"{uid}/{container.plan.name}/{container.run}"
        if not container.is_active:
            continue
        if name in exits:
            yield exit_event(exits[name])
        elif name in recovered.running:
            if container.phase is Phase.STARTING:
                running = recovered.running[name]
                yield events.Started(container.plan.name, container.run, running.started_ns, running.user)
        elif container.phase is Phase.STARTING:
            # The agent died before it requested the start, or before it learned that the start had failed.
            # So this start does not count as a run.
            container.run -= 1
            container.phase = (
                Phase.WAITING if machine.state.stage in (Stage.OPENING, Stage.RUNNING) else Phase.DONE
            )
        else:
            # The runtime has no record of the container, so its real exit status is unknown. Report it as if
            # it was killed (exit code 137) when the spawner died.
            code, signal, reason, message = SPAWNER_LOST
            yield events.Exited(
                container.plan.name, container.run, code, signal, now_ns, message, reason=reason
            )
    if machine.state.stage is Stage.CLOSING:
        # Going back one stage makes the machine close the sandbox again, which is harmless if it is closed.
        machine.state.stage = Stage.STOPPING
    elif machine.state.stage is Stage.CLOSED and machine.state.deleted:
        # The pod was deleted and has stopped, but the agent died before it cleaned up. Repeating the event
        # makes the state machine remove the pod's checkpoint and files.
        yield events.PodDeleted(grace_ns=0, skip_drain=True)
