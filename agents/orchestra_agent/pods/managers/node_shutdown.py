"""Graceful node shutdown: detects it, moves pods to other nodes, and stops the rest, critical pods last.

The agent receives the same signal when it is restarted and when its machine shuts down, so it asks the init
system which case it is. Unlike a kubelet, it first has its pods "moved": the leader deletes them and replaces
them elsewhere. Pods that would lose files that way may stay. A pod is critical if it has the priority of
system-cluster-critical or a higher one.
"""

from __future__ import annotations

import asyncio
import contextlib
from collections.abc import Collection, Iterable
from pathlib import Path
from typing import TYPE_CHECKING, Final

from orchestra.base.log import get_logger
from orchestra.objects.pods.critical import is_critical
from orchestra.objects.pods.static_pods import is_static
from orchestra_agent.masters.session.master_session import MasterSession
from orchestra_agent.pod_model.lifecycle.states import Stage
from orchestra_agent.pods.registry import PodRegistry
from orchestra_agent.volumes.persistent_volumes.catalog import VolumeCatalog

if TYPE_CHECKING:
    from orchestra.pb import core, storage
    from orchestra_agent.pods.worker import PodWorker

log = get_logger("agent")

# Source: sd_booted(3).
_SYSTEMD: Final = Path("/run/systemd/system")
# Source: openrc(8); OpenRC writes the new runlevel there before it stops services.
_OPENRC: Final = (Path("/run/openrc/softlevel"), Path("/lib/rc/init.d/softlevel"))
_COMMAND_TIMEOUT_S: Final = 3.0
_COPY_POLL_S: Final = 0.1
# How long to wait for the master to begin moving pods. It never does if the cluster has only one node.
_MOVE_START_TIMEOUT_S: Final = 2.0
# The leading master may be shutting down with this machine. A new leader gets this long to begin moving pods.
_NEW_LEADER_TIMEOUT_S: Final = 6.0


async def is_shutting_down(systemd: Path = _SYSTEMD, openrc: tuple[Path, ...] = _OPENRC) -> bool:
    """Whether the init system is shutting the machine down or rebooting it."""
    if systemd.exists():
        # Source: systemctl(1), is-system-running: "stopping: the manager is shutting down".
        return await _output("systemctl", "is-system-running") == ["stopping"]
    # OpenRC's file is in one of two places, and the first that can be read decides.
    for level in openrc:
        with contextlib.suppress(OSError):
            return level.read_text().strip() == "shutdown"
    # `runlevel` prints the previous and the current runlevel; 0 halts and 6 reboots. Source: runlevel(8).
    return (await _output("runlevel"))[1:] in (["0"], ["6"])


async def is_switching_off(systemd: Path = _SYSTEMD) -> bool:
    """Whether a machine that shuts down is known not to reboot."""
    if systemd.exists():
        jobs = await _output("systemctl", "list-jobs", "--no-legend")
        return "poweroff.target" in jobs or "halt.target" in jobs
    return (await _output("runlevel"))[1:] == ["0"]


async def _output(*command: str) -> list[str]:
    """Runs a command and returns the words that it prints, or none if it does not exist or times out."""
    try:
        process = await asyncio.create_subprocess_exec(
            *command,
            stdin=asyncio.subprocess.DEVNULL,
            stdout=asyncio.subprocess.PIPE,
            stderr=asyncio.subprocess.DEVNULL,
        )
    except OSError:
        return []
    try:
        async with asyncio.timeout(_COMMAND_TIMEOUT_S):
            output, _ = await process.communicate()
    except TimeoutError:
        log.warning("the init system does not say whether the machine shuts down", command=" ".join(command))
        process.kill()
        await process.wait()
        return []
    return output.decode(errors="replace").split()


def staying_pods(
    pods: Iterable[core.Pod], all_volumes: Iterable[storage.PersistentVolume], node: str, *, reboots: bool
) -> set[str]:
    """Returns the uids of the pods that stay on the node, to keep their files.

    A pod that would lose files stays if it cannot move, and during a reboot even if it can. The machine may
    never return, so a pod that is meant to fail over, by its volumes or its lease, does not stay.
    """
    from orchestra.objects import volumes
    from orchestra.objects.pods.fencing import is_pinned, needs_lease, needs_long_lease
    from orchestra.objects.pods.isolation import DOCKER_OPTIONS, RESUMES, would_lose_files
    from orchestra.objects.volumes.failover_readiness import REPLICA_STATE, claim_of

    # For each claim whose volume is on this node, whether that volume is replicated or mirrored.
    has_copy = {
        claim_of(each): volumes.is_mirrored(each) or REPLICA_STATE in each.metadata.annotations
        for each in all_volumes
        if volumes.node_of(each) == node
    }

    def stays(pod: core.Pod) -> bool:
        claims = has_copy.keys() & {(pod.metadata.namespace, name) for name in volumes.claim_names(pod)}
        if claims:
            return not all(has_copy[each] for each in claims)
        owner_kind = next((each.kind for each in pod.metadata.ownerReferences if each.controller), "")
        if owner_kind in ("", "DaemonSet") or (is_pinned(pod) and not needs_long_lease(pod)):
            return True
        annotations = pod.metadata.annotations
        runs_once = owner_kind == "Job" and DOCKER_OPTIONS in annotations and RESUMES not in annotations
        return runs_once or (reboots and not needs_lease(pod))

    return {pod.metadata.uid for pod in pods if would_lose_files(pod) and stays(pod)}


def _has_move_begun(registry: PodRegistry) -> bool:
    """Whether the master has deleted a pod of this node, in order to replace it elsewhere."""
    return any(worker.state.deleted for worker in registry)


async def move_pods(
    session: MasterSession,
    registry: PodRegistry,
    staying: Collection[str],
    seconds: float,
    critical_seconds: float,
) -> bool:
    """Asks the master to move the pods that are not `staying`, and waits up to `seconds` until they are gone.

    Returns whether the master has begun to move them. `critical_seconds` is the part of `seconds` that is
    reserved for critical pods, which stop last.
    """

    def is_movable(worker: PodWorker) -> bool:
        has_finished = worker.state.stage is Stage.CLOSED and not worker.state.deleted
        return not (has_finished or is_static(worker.pod) or worker.uid in staying)

    if not session.connected or not (staying or any(map(is_movable, registry))):
        return False
    loop = asyncio.get_running_loop()
    deadline = loop.time() + seconds
    # If this changes, the agent has reconnected, possibly to a new leader.
    session_count = session.registration.sessions
    # This message is the request to move the pods.
    session.outbox.announce_shutdown(seconds, critical_seconds, staying)
    log.info("the machine shuts down: moving its pods", pods=len(registry), seconds=seconds)
    if await registry.wait_until_gone(is_movable, min(_MOVE_START_TIMEOUT_S, seconds)):
        return True
    # If the session has broken, the leader may have shut down too. Give another master time to take over.
    if (
        not _has_move_begun(registry)
        and session.has_other_masters
        and (not session.connected or session.registration.sessions != session_count)
        and await registry.wait_until_gone(is_movable, min(_NEW_LEADER_TIMEOUT_S, deadline - loop.time()))
    ):
        return True
    if not _has_move_begun(registry):
        return False
    await registry.wait_until_gone(is_movable, deadline - loop.time())
    return True


async def wait_for_last_copies(
    session: MasterSession, registry: PodRegistry, catalog: VolumeCatalog, node: str, seconds: float
) -> None:
    """Waits up to `seconds` until the replicated volumes of stopped pods have been copied to another node.

    The last copy is made after a volume's pods have stopped, so that their replacements lose no data.
    """
    from orchestra.objects.volumes.failover_readiness import awaited_copies

    with contextlib.suppress(TimeoutError):
        async with asyncio.timeout(seconds):
            # This polls, because no single event signals all changes.
            while session.connected and awaited_copies(catalog.volumes.values(), node, registry.pods()):  # noqa: ASYNC110
                await asyncio.sleep(_COPY_POLL_S)


async def stop_pods(registry: PodRegistry, seconds: float, critical_seconds: float) -> None:
    """Stops the remaining pods within `seconds`. The last `critical_seconds` are for critical pods."""
    await registry.stop_all(seconds - critical_seconds, lambda worker: not is_critical(worker.pod))
    await registry.stop_all(critical_seconds)
