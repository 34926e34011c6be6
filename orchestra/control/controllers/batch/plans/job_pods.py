"""The pods of a Job: how one is built, how its end is counted, and how long its replacement has to wait.

An *index* is the completion index of a pod in an Indexed Job. A failure is *counted* if it uses up a retry,
and *ignored* if the podFailurePolicy says Ignore. Times are seconds since the epoch.
"""

from collections.abc import Iterable
from dataclasses import dataclass
from enum import Enum

from orchestra.control.controllers.plans.job_tracking import add_tracking_finalizer, has_ended
from orchestra.control.controllers.plans.pods import is_active, is_deleting, pod_from_template
from orchestra.objects.generic.lifecycle import GENERATED_NAME_LENGTH_MAX, GENERATED_SUFFIX_LENGTH
from orchestra.objects.pods.fencing import LEASE_LOST, is_fenced
from orchestra.objects.pods.isolation import DOCKER_OPTIONS, RESUMES
from orchestra.objects.pods.network import POD_NETWORK_LOST
from orchestra.objects.pods.readiness import UNSEEN_EXIT_REASONS
from orchestra.objects.workloads import jobs
from orchestra.objects.workloads.replica_claims import use_own_claims
from orchestra.pb import batch, core

# This annotation marks a pod that its own Job deletes although the pod has not failed, for example because
# the Job was suspended. However that pod ends, it counts neither as a success nor as a failure.
STOPPED = "orchestra.dev/stopped-by-job"

# The values of status.reason for a running pod that its node has stopped because of a problem of the node.
_NODE_PROBLEMS = ("Evicted", LEASE_LOST, POD_NETWORK_LOST)
_INDEX_VARIABLE = "JOB_COMPLETION_INDEX"
# The back-off after the first failure. It doubles with each consecutive failure (see `FailureStreak`).
_RETRY_SECONDS = 10
# The first back-off if the pod was deleted. It is shorter, because the program is probably not broken.
_RETRY_DELETED_SECONDS = 1
_RETRY_SECONDS_MAX = 360
# A container's finish time that is further in the future than this is ignored.
_CLOCK_ERROR_SECONDS = 5
# A container that fails this soon after it has resumed counts as ended by the reboot.
_RESUME_SECONDS = 120


class PodVerdict(Enum):
    """How the end of a pod counts for its Job."""

    SUCCESS = "Success"
    # The Job itself has deleted the pod, or it was interrupted (see `jobs.REPLACE_INTERRUPTED`). That is
    # neither a success nor a failure.
    STOPPED = "Stopped"
    # The remaining values are for failed pods. They are the actions of a podFailurePolicy.
    IGNORE = "Ignore"
    COUNT = "Count"
    FAIL_INDEX = "FailIndex"
    FAIL_JOB = "FailJob"


@dataclass(frozen=True, slots=True)
class PodEnding:
    """A pod that has ended as far as its Job is concerned, and how it counts."""

    pod: core.Pod
    verdict: PodVerdict
    # Describes the rule of the pod failure policy that matches the pod, if one does.
    matched_rule: str = ""

    @property
    def counts_as_failed(self) -> bool:
        """Whether this ending uses up one of the Job's retries."""
        return self.verdict in (PodVerdict.COUNT, PodVerdict.FAIL_INDEX, PodVerdict.FAIL_JOB)

    @property
    def failures(self) -> tuple[int, int]:
        """The numbers of counted and of ignored failures of the pod's index, including this ending."""
        counted, ignored = earlier_failures(self.pod)
        if self.counts_as_failed:
            counted += 1
        if self.verdict is PodVerdict.IGNORE:
            ignored += 1
        return counted, ignored


def mark_stopped(pod: core.Pod) -> bool:
    """Adds STOPPED to a pod that its Job is about to delete. Returns False if the pod is not active."""
    if is_active(pod):
        pod.metadata.annotations[STOPPED] = "true"
    return is_active(pod)


def blocks_replacement(job: batch.Job, pod: core.Pod) -> bool:
    """Whether the replacement of a deleted pod has to wait until that pod has stopped.

    That is so with the podReplacementPolicy Failed, and for a fenced pod, which must not run at the same time
    as its replacement.
    """
    return job.spec.podReplacementPolicy == "Failed" or is_fenced(pod)


def _replaces_interrupted(job: batch.Job) -> bool:
    return job.metadata.annotations.get(jobs.REPLACE_INTERRUPTED) == "true"


def ending_of(job: batch.Job, pod: core.Pod) -> PodEnding | None:
    """Returns how the pod has ended, or None if it has not ended as far as the Job is concerned."""
    if not has_ended(pod) and (not is_deleting(pod) or blocks_replacement(job, pod)):
        return None
    if is_deleting(pod) and STOPPED in pod.metadata.annotations:
        return PodEnding(pod, PodVerdict.STOPPED)
    if _replaces_interrupted(job):
        if is_deleting(pod) or _has_lost_container(pod):
            return PodEnding(pod, PodVerdict.STOPPED)
        if pod.status.reason in _NODE_PROBLEMS:
            # The problem may recur, so the replacement gets a back-off.
            return PodEnding(pod, PodVerdict.IGNORE)
    if pod.status.phase == "Succeeded":
        return PodEnding(pod, PodVerdict.SUCCESS)
    for number, rule in enumerate(job.spec.podFailurePolicy.rules):
        if description := _describe_match(rule, pod):
            return PodEnding(
                pod, PodVerdict(rule.action), f"{description} matching {rule.action} rule at index {number}"
            )
    return PodEnding(pod, PodVerdict.COUNT)


def is_lost_in_reboot(job: batch.Job, pod: core.Pod) -> bool:
    """Whether a reboot has ended the pod, and the Job replaces it without counting it."""
    ending = ending_of(job, pod)
    return ending is not None and ending.verdict is PodVerdict.STOPPED and not is_deleting(pod)


def _container_statuses(pod: core.Pod) -> tuple[core.ContainerStatus, ...]:
    return (*pod.status.containerStatuses, *pod.status.initContainerStatuses)


def _has_lost_container(pod: core.Pod) -> bool:
    """Whether a container was ended by a reboot of its node, or by the death of the node's runtime."""
    return any(
        status.state.terminated.reason in UNSEEN_EXIT_REASONS or _has_failed_to_resume(status)
        for status in _container_statuses(pod)
    )


def _has_failed_to_resume(status: core.ContainerStatus) -> bool:
    """The container may have started before its dependencies, for which a new pod waits."""
    ended = status.state.terminated
    is_early = ended.finishedAt.seconds - ended.startedAt.seconds < _RESUME_SECONDS
    return bool(ended.exitCode) and is_early and status.lastState.terminated.reason in UNSEEN_EXIT_REASONS


def _describe_match(rule: batch.PodFailurePolicyRule, pod: core.Pod) -> str:
    """Describes how a failed pod matches a rule of the podFailurePolicy. Returns "" if it does not match."""
    name = f"{pod.metadata.namespace}/{pod.metadata.name}"
    if rule.HasField("onExitCodes"):
        codes = rule.onExitCodes
        for status in _container_statuses(pod):
            code = status.state.terminated.exitCode
            if (
                code
                and codes.containerName in ("", status.name)
                and (code in codes.values) == (codes.operator == "In")
            ):
                return f"Container {status.name} for pod {name} failed with exit code {code}"
    for pattern in rule.onPodConditions:
        if any((each.type, each.status) == (pattern.type, pattern.status) for each in pod.status.conditions):
            return f"Pod {name} has condition {pattern.type}"
    return ""


def container_failure_count(pod: core.Pod) -> int:
    """Returns how often containers of a pod with restartPolicy OnFailure have failed, without sidecars."""
    if pod.spec.restartPolicy != "OnFailure":
        return 0
    sidecars = {each.name for each in pod.spec.initContainers if each.restartPolicy == "Always"}
    # A container in CrashLoopBackOff has failed once more than it was restarted.
    return sum(
        status.restartCount + (1 if status.state.waiting.reason == "CrashLoopBackOff" else 0)
        for status in _container_statuses(pod)
        if status.name not in sidecars
    )


def _annotated_number(pod: core.Pod, annotation: str) -> int | None:
    text = pod.metadata.annotations.get(annotation, "")
    return int(text) if text.isdecimal() and len(text) <= 10 else None


def index_of(job: batch.Job, pod: core.Pod) -> int | None:
    """Returns the pod's completion index, or None if it has none or the index is out of the Job's range."""
    index = _annotated_number(pod, jobs.INDEX)
    return index if index is not None and index < job.spec.completions else None


def earlier_failures(pod: core.Pod) -> tuple[int, int]:
    """Returns the numbers of counted and of ignored failures that the pod's index had before this pod."""
    counted = _annotated_number(pod, jobs.INDEX_FAILURES) or 0
    ignored = _annotated_number(pod, jobs.INDEX_IGNORED_FAILURES) or 0
    return counted, ignored


def new_pod(job: batch.Job, index: int | None = None, failures: tuple[int, int] = (0, 0)) -> core.Pod:
    """Builds a pod of the Job. `failures` is the index's (counted, ignored) failures so far."""
    pod = pod_from_template(job)
    metadata = pod.metadata
    add_tracking_finalizer(pod)
    if _replaces_interrupted(job) and DOCKER_OPTIONS in metadata.annotations:
        metadata.annotations[RESUMES] = "true"
    if index is None:
        return pod
    prefix_length_max = GENERATED_NAME_LENGTH_MAX - GENERATED_SUFFIX_LENGTH - len(f"-{index}-")
    metadata.generateName = f"{job.metadata.name[:prefix_length_max]}-{index}-"
    metadata.labels[jobs.INDEX] = metadata.annotations[jobs.INDEX] = str(index)
    pod.spec.hostname = f"{job.metadata.name}-{index}"
    use_own_claims(pod.spec, job.metadata, index)
    variable = core.EnvVar(name=_INDEX_VARIABLE)
    variable.valueFrom.fieldRef.fieldPath = f"metadata.labels['{jobs.INDEX}']"
    for container in (*pod.spec.containers, *pod.spec.initContainers):
        if all(each.name != _INDEX_VARIABLE for each in container.env):
            # The variable comes first, so that other variables can refer to it.
            container.env.insert(0, variable)
    if job.spec.HasField("backoffLimitPerIndex"):
        metadata.annotations[jobs.INDEX_FAILURES] = str(failures[0])
        if failures[1]:
            metadata.annotations[jobs.INDEX_IGNORED_FAILURES] = str(failures[1])
    return pod


def _ended_at(pod: core.Pod, now: int) -> int:
    """Returns the latest of the times at which a pod was created, was deleted, or had a container finish."""
    metadata = pod.metadata
    # The deletionTimestamp is the end of the grace period, so subtract that to get the time of the request.
    deleted = metadata.deletionTimestamp.seconds - metadata.deletionGracePeriodSeconds
    exits = (status.state.terminated.finishedAt.seconds for status in _container_statuses(pod))
    # Ignore finish times in the future, which a node with a wrong clock can report.
    past = (time for time in exits if time <= now + _CLOCK_ERROR_SECONDS)
    return max(metadata.creationTimestamp.seconds, deleted, *past)


def retry_at(pod: core.Pod, failures: int, now: int) -> int:
    """Returns when to replace a pod whose failure is the last of `failures` consecutive ones."""
    first_wait_seconds = _RETRY_DELETED_SECONDS if is_deleting(pod) else _RETRY_SECONDS
    return _ended_at(pod, now) + min(first_wait_seconds << min(failures - 1, 16), _RETRY_SECONDS_MAX)


@dataclass(frozen=True, slots=True)
class FailureStreak:
    """The consecutive failures since a Job's last success, which determine its back-off.

    Failures are counted in rounds: pods that ran at the same time and all failed are one round.
    """

    rounds: int = 0
    # When the first failure of the last round happened. If a pod that already existed then fails too, that
    # does not begin a new round.
    failed_at: int = 0
    # The earliest time at which new pods may be created.
    retry_at: int = 0

    def after(self, endings: Iterable[PodEnding], now: int) -> "FailureStreak":
        """Returns the streak after these endings. Passing the same failed pod again does not add a round."""
        streak = self
        for ending in sorted(endings, key=lambda each: _ended_at(each.pod, now)):
            pod = ending.pod
            rounds = streak.rounds + 1
            if ending.verdict is PodVerdict.SUCCESS:
                streak = FailureStreak() if _ended_at(pod, now) > streak.failed_at else streak
            elif (
                ending.verdict is not PodVerdict.STOPPED
                and pod.metadata.creationTimestamp.seconds > streak.failed_at
            ):
                streak = FailureStreak(rounds, _ended_at(pod, now), retry_at(pod, rounds, now))
        return streak
