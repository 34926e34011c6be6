"""Evaluates the health of pods, workloads, nodes and volume claims, without I/O.

The states are:

    WELL      as desired
    BUSY      making progress, such as starting or rolling out
    BAD       needs attention
    IDLE      inactive, but not at fault: completed, suspended, stopped, scaled to zero, cordoned, or unbound
    LEAVING   being deleted
    FAILED    a failed pod, which is kept for its logs
"""

import sys
from collections.abc import Mapping, Sequence
from typing import Final, NamedTuple

from orchestra.base.errors import BadRequest
from orchestra.base.units import NS_PER_SECOND
from orchestra.features.diagnosis.model.nodes import FAILURES
from orchestra.features.diagnosis.model.volumes import volume_problems
from orchestra.objects import kinds, volumes
from orchestra.objects.kinds import kind_of
from orchestra.objects.kinds.families import ObjectWithStatus, WorkloadOrCronJob
from orchestra.objects.pods.fencing import is_pinned
from orchestra.objects.pods.lifecycle import states
from orchestra.objects.pods.phases import PAUSED_REASON, RESTARTED_REASON, STOPPED_CONTAINERS, STOPPED_REASON
from orchestra.objects.pods.placement import unscheduled_message
from orchestra.objects.pods.readiness import (
    RESTARTING,
    UNSEEN_EXIT_REASONS,
    is_marked_cut_off,
    is_marked_node_lost,
    is_ready,
    is_site_cut_off,
)
from orchestra.objects.pods.start_order import SERVICE_LABEL
from orchestra.objects.problems.missing_data import DATA_MISSING, WAITS
from orchestra.objects.strategies.pod import summary_of
from orchestra.objects.temporary_replicas import is_silent_original
from orchestra.objects.times import ns_of
from orchestra.objects.volumes.copies import Copies, read_copies, title
from orchestra.objects.volumes.host_paths import IS_HALF_RESTORED
from orchestra.objects.workloads import jobs
from orchestra.objects.workloads.rollouts import progress_of
from orchestra.objects.workloads.scale_to_zero import waking_replicas
from orchestra.pb import apps, batch, core, storage
from orchestra.pb.insight_v1_pb2 import BAD, BUSY, FAILED, IDLE, LEAVING, WELL, State

# A pod that is still not ready after this long is BAD, even if nothing has failed.
READY_GRACE_NS: Final = 120 * NS_PER_SECOND
# A pod whose volume cannot be mounted is BAD after this shorter time. It is not 0, because the ConfigMap or
# Secret for the volume may be created just after the pod.
MOUNT_GRACE_NS: Final = 10 * NS_PER_SECOND
_FIRST_POD_NS: Final = 20 * NS_PER_SECOND
# A container that keeps crashing is ready in between. So a ready pod with several restarts is still BAD until
# it has run twice as long as before its last crash, within these bounds. The upper one resets its back-off.
_STEADY_MIN_NS: Final = 60 * NS_PER_SECOND
_STEADY_MAX_NS: Final = 600 * NS_PER_SECOND
# The values of the STATUS column of `kubectl get pods` for a pod that is not ready yet, but has no error.
_STARTING: Final = frozenset(("", "Pending", "ContainerCreating", "PodInitializing", "Running", "NotReady"))
# The statuses of a workload that a user keeps from running.
SWITCHED_OFF: Final = ("Suspended", "Scaled to zero", "Stopped", "Stopped or paused")
_NO_CRASH_REASONS: Final = (*UNSEEN_EXIT_REASONS, STOPPED_REASON, RESTARTED_REASON)


class Health(NamedTuple):
    """An object's state, and a short text for it, such as "3 of 4 ready"."""

    state: State.ValueType
    status: str
    # The wall time at which a timeout ends, so that the object must be evaluated again. 0 if there is none.
    due_ns: int = 0


def unchecked(failure: str) -> Health:
    """Stands in for the health of an object whose evaluation has failed."""
    return Health(BAD, f"Its check {failure}")


def of_pod(pod: core.Pod, now_ns: int) -> Health:
    """Evaluates a pod. The status is that of `kubectl get pods`, unless that would hide a problem."""
    status, _, restarts, _ = summary_of(pod)
    # Many pods have the same status, so let their results share one string.
    status = sys.intern(status)
    phase = pod.status.phase
    if phase == "Failed" and pod.metadata.HasField("deletionTimestamp"):
        # A program that its deletion has stopped often ends with the code of that signal.
        return Health(LEAVING, status)
    if phase in ("Succeeded", "Failed"):
        return Health(IDLE if phase == "Succeeded" else FAILED, status)
    if pod.metadata.HasField("deletionTimestamp"):
        # Only its node can end a pinned pod, and until then it has no successor.
        is_stuck = is_pinned(pod) and is_marked_node_lost(pod)
        return Health(BAD, "NodeLost") if is_stuck else Health(LEAVING, status)
    if is_ready(pod):
        steady_ns = _steady_at_ns(pod) if restarts > 1 else 0
        return Health(BAD, RESTARTING, steady_ns) if now_ns < steady_ns else Health(WELL, status)
    if states.is_idle_on_request(pod):
        is_paused = any(states.state_of(pod, each) == "paused" for each in pod.spec.containers)
        return Health(IDLE, PAUSED_REASON if is_paused else STOPPED_REASON)
    if is_marked_node_lost(pod):
        # The workload's health then depends on the temporary replica.
        state = LEAVING if is_silent_original(pod) else BAD
        return Health(state, "NodeCutOff" if is_marked_cut_off(pod) else "NodeLost")
    if status == "SchedulingGated":
        return Health(BUSY, status)
    if not pod.spec.nodeName and unscheduled_message(pod):
        return Health(BAD, "Unschedulable")
    if status == STOPPED_REASON:
        # The node has yet to start it.
        return Health(BUSY, status)
    statuses = (*pod.status.initContainerStatuses, *pod.status.containerStatuses)
    if any(IS_HALF_RESTORED in each.state.waiting.message for each in statuses):
        return Health(BAD, "HalfRestored")
    # A status such as "Init:1/2" shows normal progress.
    if status not in _STARTING and not status.removeprefix("Init:")[:1].isdecimal():
        return Health(BAD, status)
    due_ns = unready_since_ns(pod) + (MOUNT_GRACE_NS if _cannot_mount(pod) else READY_GRACE_NS)
    status = "NotReady" if status == "Running" else status
    return Health(BUSY, status, due_ns) if now_ns < due_ns else Health(BAD, status)


def _steady_at_ns(pod: core.Pod) -> int:
    """Returns when a restarted pod no longer counts as crashing, or 0 if its last restart was no crash."""
    statuses = (*pod.status.initContainerStatuses, *pod.status.containerStatuses)
    last = max(statuses, key=lambda each: ns_of(each.lastState.terminated.finishedAt))
    ended = last.lastState.terminated
    if ended.reason in _NO_CRASH_REASONS:
        return 0
    ran_ns = ns_of(ended.finishedAt) - ns_of(ended.startedAt)
    # An earlier restart may have been a reboot.
    is_looping = last.restartCount > 2 and ran_ns < _STEADY_MAX_NS
    proof_ns = min(2 * ran_ns, _STEADY_MAX_NS) if is_looping else 0
    # The back-off lies between the crash and the new start.
    outlasted_ns = ns_of(last.state.running.startedAt) + proof_ns
    return max(ns_of(ended.finishedAt) + _STEADY_MIN_NS, outlasted_ns)


class OomKill(NamedTuple):
    # In Unix seconds.
    time: int
    container: str


def last_oom_kill(pod: core.Pod) -> OomKill | None:
    kills = (
        OomKill(ended.finishedAt.seconds, each.name)
        for each in (*pod.status.initContainerStatuses, *pod.status.containerStatuses)
        for ended in (each.state.terminated, each.lastState.terminated)
        if ended.reason == "OOMKilled"
    )
    return max(kills, default=None)


def _cannot_mount(pod: core.Pod) -> bool:
    statuses = (*pod.status.initContainerStatuses, *pod.status.containerStatuses)
    return any(each.state.waiting.message.startswith(("MountVolume", WAITS)) for each in statuses)


def unready_since_ns(pod: core.Pod) -> int:
    """Returns when a pod that is not ready was last ready, or else when it was created."""
    changes = (ns_of(each.lastTransitionTime) for each in pod.status.conditions if each.type == "Ready")
    return max(ns_of(pod.metadata.creationTimestamp), *changes, 0)


def of_workload(
    obj: WorkloadOrCronJob,
    pods_per_state: Mapping[int, int],
    now_ns: int,
    child_jobs: Sequence[batch.Job] = (),
) -> Health:
    """`child_jobs` are a CronJob's Jobs."""
    kind = kind_of(obj)
    if obj.metadata.HasField("deletionTimestamp"):
        return Health(LEAVING, "Being deleted")
    if _is_idle_on_request(obj, pods_per_state):
        is_stopped = obj.metadata.annotations.get(STOPPED_CONTAINERS)
        return Health(IDLE, "Stopped" if is_stopped else "Stopped or paused")
    if isinstance(obj, batch.Job):
        return _of_job(obj, pods_per_state, now_ns)
    if isinstance(obj, batch.CronJob):
        return _of_cron_job(obj, pods_per_state, now_ns, child_jobs)
    progress = progress_of(obj)
    ready = pods_per_state.get(WELL, 0)
    ready_text = f"{ready} of {progress.wanted} ready"
    if (
        pods_per_state.get(BAD)
        or failure_message(obj)
        or (pods_per_state.get(FAILED) and ready < progress.wanted and not pods_per_state.get(BUSY))
    ):
        return Health(BAD, ready_text)
    if not progress.wanted and not ready and progress.complete:
        if kind is kinds.DAEMON_SET:
            return Health(IDLE, "Wanted on no node")
        return Health(IDLE, "Asleep" if waking_replicas(obj) else "Scaled to zero")
    if progress.complete and ready >= progress.wanted:
        return Health(WELL, ready_text)
    if isinstance(obj, apps.Deployment) and obj.spec.paused:
        return Health(BUSY, f"Paused, {ready_text}")
    updated = updated_pods(obj)
    return Health(BUSY, ready_text if updated is None else f"{updated} of {progress.wanted} updated")


def _is_idle_on_request(obj: WorkloadOrCronJob, pods_per_state: Mapping[int, int]) -> bool:
    """Whether a user has stopped or paused a Compose service."""
    if SERVICE_LABEL not in obj.metadata.labels or any(map(pods_per_state.get, (WELL, BUSY, BAD))):
        return False
    if obj.metadata.annotations.get(STOPPED_CONTAINERS):
        return True
    # The pods of a Job are also idle once they have succeeded.
    has_succeeded = isinstance(obj, batch.Job) and obj.status.succeeded > 0
    return bool(pods_per_state.get(IDLE)) and not has_succeeded


def updated_pods(obj: ObjectWithStatus) -> int | None:
    """Returns how many pods have the workload's current template, or None if no pod has an older one."""
    kind = kind_of(obj)
    status = obj.status
    if kind is kinds.DAEMON_SET:
        updated = status.updatedNumberScheduled
        pods = status.currentNumberScheduled
    elif kind in (kinds.DEPLOYMENT, kinds.STATEFUL_SET):
        updated = status.updatedReplicas
        pods = status.replicas
    else:
        return None
    return int(updated) if updated < pods else None


def failure_message(obj: ObjectWithStatus) -> str:
    """Returns the message of a ReplicaFailure or an exceeded progress deadline, or "" if there is neither."""
    for each in obj.status.conditions:
        has_replica_failure = each.type == "ReplicaFailure" and each.status == "True"
        if has_replica_failure or each.reason == "ProgressDeadlineExceeded":
            return str(each.message or each.reason)
    return ""


def _of_job(job: batch.Job, pods_per_state: Mapping[int, int], now_ns: int) -> Health:
    # A Compose service without a restart policy is a Job, but it is usually a server that never completes.
    is_compose_service = SERVICE_LABEL in job.metadata.labels
    if (end := jobs.finished_condition(job)) is not None:
        if end.type == jobs.COMPLETE:
            return Health(IDLE, "Exited" if is_compose_service else "Complete")
        if end.reason == jobs.INTERRUPTED:
            return Health(BAD, jobs.INTERRUPTED)
        return Health(BAD, "Exited with an error" if is_compose_service else f"Failed: {end.reason}")
    if job.spec.suspend:
        return Health(IDLE, "Suspended")
    due_ns = _pod_deadline_ns(job)
    if due_ns and not any(pods_per_state.values()):
        return (
            Health(BAD, "It gets no pod") if now_ns >= due_ns else Health(BUSY, "It has no pod yet", due_ns)
        )
    if is_compose_service:
        return _of_running_service(job, pods_per_state)
    done = f"{job.status.succeeded} of {job.spec.completions or 1} done"
    if pods_per_state.get(BAD):
        return Health(BAD, done)
    return Health(WELL if pods_per_state.get(WELL) else BUSY, done)


def _pod_deadline_ns(job: batch.Job) -> int:
    """Returns when a Job that has never had a pod counts as refused, or 0 for any other."""
    status = job.status
    wants_pod = job.spec.parallelism and not job.spec.suspend and jobs.finished_condition(job) is None
    has_had_pod = status.active or status.succeeded or status.failed or status.terminating
    # With these, the status does not count each failed pod.
    hides_pods = jobs.may_ignore_failures(job) or job.spec.HasField("backoffLimitPerIndex")
    if not wants_pod or not status.startTime.seconds or has_had_pod or hides_pods:
        return 0
    return ns_of(status.startTime) + _FIRST_POD_NS


def _of_running_service(job: batch.Job, pods_per_state: Mapping[int, int]) -> Health:
    """Evaluates the unfinished Job of a Compose service by its ready pods, like a Deployment."""
    wanted = max(1, job.spec.completions - job.status.succeeded)
    ready = pods_per_state.get(WELL, 0)
    text = f"{ready} of {wanted} ready"
    if pods_per_state.get(BAD):
        return Health(BAD, text)
    return Health(WELL if ready >= wanted else BUSY, text)


def last_finished_job(child_jobs: Sequence[batch.Job]) -> batch.Job | None:
    """Returns the newest of a CronJob's Jobs that has finished, or None."""
    ended = (each for each in child_jobs if jobs.finished_condition(each) is not None)
    return max(ended, key=lambda job: ns_of(job.metadata.creationTimestamp), default=None)


def job_to_explain(child_jobs: Sequence[batch.Job]) -> batch.Job | None:
    """Returns a CronJob's last Job if that has failed, and else the oldest that still runs."""
    last = last_finished_job(child_jobs)
    if last is not None and jobs.true_condition(last.status, jobs.FAILED):
        return last
    running = (each for each in child_jobs if jobs.finished_condition(each) is None)
    return min(running, key=lambda job: ns_of(job.metadata.creationTimestamp), default=None)


def _of_cron_job(
    cron_job: batch.CronJob, pods_per_state: Mapping[int, int], now_ns: int, child_jobs: Sequence[batch.Job]
) -> Health:
    from orchestra.features.diagnosis.control.cron_jobs import lapse_of

    if pods_per_state.get(BAD):
        return Health(BAD, "Its run is stuck")
    if cron_job.spec.suspend:
        return Health(IDLE, "Suspended")
    last = last_finished_job(child_jobs)
    if last is not None and _of_job(last, {}, now_ns).state == BAD:
        return Health(BAD, "Its last run has failed")
    lapse = lapse_of(cron_job, child_jobs)
    lapses = [] if lapse is None else [(lapse.since * NS_PER_SECOND, lapse.status)]
    lapses += ((due, "Its run gets no pod") for due in map(_pod_deadline_ns, child_jobs) if due)
    due_ns, status = min(lapses, default=(0, ""))
    if lapses and due_ns <= now_ns:
        return Health(BAD, status)
    if cron_job.status.active:
        return Health(WELL, "Running", due_ns)
    return Health(IDLE, f"Schedule {cron_job.spec.schedule}", due_ns)


def of_pods(pods_per_state: Mapping[int, int]) -> Health:
    """Evaluates a group of pods, such as those that a custom resource owns."""
    state = next((each for each in (BAD, BUSY, WELL, LEAVING) if pods_per_state.get(each)), IDLE)
    running = sum(pods_per_state.get(each, 0) for each in (BAD, BUSY, WELL))
    return Health(state, f"{pods_per_state.get(WELL, 0)} of {running} ready" if running else "No pod runs")


def of_node(node: core.Node) -> Health:
    if not is_ready(node):
        return Health(BAD, "Site cut off" if is_site_cut_off(node) else "Not ready")
    for each in node.status.conditions:
        if each.type in FAILURES and each.status == "True":
            return Health(BAD, each.type)
    return Health(IDLE, "Cordoned") if node.spec.unschedulable else Health(WELL, "Ready")


def copies_of(volume: storage.PersistentVolume) -> Copies:
    """Parses the annotation that records the copies of a volume's data. A corrupt one counts as empty."""
    try:
        return read_copies(volume)
    except BadRequest:
        return Copies()


def of_claim(claim: storage.PersistentVolumeClaim, volume: storage.PersistentVolume | None) -> Health:
    """Evaluates a PersistentVolumeClaim, together with the volume that is bound to it."""
    phase = claim.status.phase
    if claim.metadata.HasField("deletionTimestamp"):
        return Health(LEAVING, "Being deleted")
    if DATA_MISSING in claim.metadata.annotations:
        return Health(BAD, "Data missing")
    if volume is None or phase != "Bound":
        return Health(BAD if phase == "Lost" else IDLE, phase or "Pending")
    if any(volume_problems(volume)):
        return Health(BAD, "At risk")
    is_on_node_disk = bool(volumes.node_of(volume))
    task = copies_of(volume).task if is_on_node_disk else None
    if task is not None:
        return Health(BUSY, title(task).capitalize())
    if volumes.is_mirrored(volume):
        from orchestra.objects.volumes.drbd import why_not_redundant

        # A new volume has no problem while its nodes connect.
        return Health(BUSY, "Connecting") if why_not_redundant(volume) else Health(WELL, "Redundant")
    return Health(WELL, phase)
