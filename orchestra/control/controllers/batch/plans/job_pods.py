"""One pod of a Job: how it is made, what its end means, and how long its replacement waits."""

from collections.abc import Iterable
from enum import Enum

from orchestra.base.records import dataclass
from orchestra.control.controllers.plans.job_tracking import add_tracking_finalizer, has_ended
from orchestra.control.controllers.plans.pods import is_active, is_deleting, pod_from_template
from orchestra.objects.generic.lifecycle import GENERATED_NAME_LENGTH_MAX, GENERATED_SUFFIX_LENGTH
from orchestra.objects.pods.fencing import is_fenced
from orchestra.objects.workloads import jobs
from orchestra.pb import batch, core

# This annotation marks a pod that its own Job deletes through no fault of the pod. However that pod ends, it
# counts neither as a success nor as a failure.
STOPPED = "orchestra.dev/stopped-by-job"

_INDEX_VARIABLE = "JOB_COMPLETION_INDEX"
_RETRY_SECONDS = 10
# A deleted pod has not failed by itself, so its work may well succeed at once.
_RETRY_DELETED_SECONDS = 1
_RETRY_SECONDS_MAX = 360
_CLOCK_ERROR_SECONDS = 5


class Verdict(Enum):
    """What the end of a pod means for its Job. Failures get the actions of a pod failure policy."""

    SUCCESS = "Success"
    STOPPED = "Stopped"
    IGNORE = "Ignore"
    COUNT = "Count"
    FAIL_INDEX = "FailIndex"
    FAIL_JOB = "FailJob"


@dataclass(frozen=True, slots=True)
class Ending:
    """A pod that has ended as far as its Job is concerned, with the verdict on it."""

    pod: core.Pod
    verdict: Verdict
    # Describes the rule of the pod failure policy that matches the pod, if one does.
    why: str = ""

    @property
    def counts_as_failed(self) -> bool:
        """Whether this ending uses up one of the Job's retries."""
        return self.verdict in (Verdict.COUNT, Verdict.FAIL_INDEX, Verdict.FAIL_JOB)

    @property
    def failures(self) -> tuple[int, int]:
        """The numbers of counted and of ignored failures of the pod's index, including this ending."""
        counted, ignored = earlier_failures(self.pod)
        return counted + self.counts_as_failed, ignored + (self.verdict is Verdict.IGNORE)


def mark_stopped(pod: core.Pod) -> bool:
    """Marks a pod that its Job is about to delete, in place; False if it has ended first."""
    if is_active(pod):
        pod.metadata.annotations[STOPPED] = "true"
    return is_active(pod)


def keeps_its_place(job: batch.Job, pod: core.Pod) -> bool:
    """Whether the replacement of a deleted pod has to wait until that pod is over."""
    return job.spec.podReplacementPolicy == "Failed" or is_fenced(pod)


def ending_of(job: batch.Job, pod: core.Pod) -> Ending | None:
    """Returns how the pod has ended, or None while it may still do its work."""
    if not has_ended(pod) and (not is_deleting(pod) or keeps_its_place(job, pod)):
        return None
    if is_deleting(pod) and STOPPED in pod.metadata.annotations:
        return Ending(pod, Verdict.STOPPED)
    if pod.status.phase == "Succeeded":
        return Ending(pod, Verdict.SUCCESS)
    for number, rule in enumerate(job.spec.podFailurePolicy.rules):
        if what := _match(rule, pod):
            return Ending(pod, Verdict(rule.action), f"{what} matching {rule.action} rule at index {number}")
    return Ending(pod, Verdict.COUNT)


def _statuses(pod: core.Pod) -> tuple[core.ContainerStatus, ...]:
    return (*pod.status.containerStatuses, *pod.status.initContainerStatuses)


def _match(rule: batch.PodFailurePolicyRule, pod: core.Pod) -> str:
    name = f"{pod.metadata.namespace}/{pod.metadata.name}"
    codes = rule.onExitCodes
    for status in _statuses(pod) if rule.HasField("onExitCodes") else ():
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


def failures_in_place(pod: core.Pod) -> int:
    """How often containers of a pod with restartPolicy OnFailure have failed. Sidecars do not count."""
    if pod.spec.restartPolicy != "OnFailure":
        return 0
    sidecars = {each.name for each in pod.spec.initContainers if each.restartPolicy == "Always"}
    return sum(
        status.restartCount + (status.state.waiting.reason == "CrashLoopBackOff")
        for status in _statuses(pod)
        if status.name not in sidecars
    )


def _number(pod: core.Pod, annotation: str) -> int | None:
    text = pod.metadata.annotations.get(annotation, "")
    return int(text) if text.isdecimal() and len(text) <= 10 else None


def index_of(job: batch.Job, pod: core.Pod) -> int | None:
    """The pod's completion index, None unless it is one of the Job's."""
    index = _number(pod, jobs.INDEX)
    return index if index is not None and index < job.spec.completions else None


def earlier_failures(pod: core.Pod) -> tuple[int, int]:
    """Returns the numbers of counted and of ignored failures that the pod's index had before this pod."""
    return _number(pod, jobs.INDEX_FAILURES) or 0, _number(pod, jobs.INDEX_IGNORED_FAILURES) or 0


def new_pod(job: batch.Job, index: int | None = None, failures: tuple[int, int] = (0, 0)) -> core.Pod:
    """Builds a pod of the Job. `failures` is stored on it, for `earlier_failures` to read back."""
    pod = pod_from_template(job)
    metadata = pod.metadata
    add_tracking_finalizer(pod)
    if index is None:
        return pod
    room = GENERATED_NAME_LENGTH_MAX - GENERATED_SUFFIX_LENGTH - len(f"-{index}-")
    metadata.generateName = f"{job.metadata.name[:room]}-{index}-"
    metadata.labels[jobs.INDEX] = metadata.annotations[jobs.INDEX] = str(index)
    pod.spec.hostname = f"{job.metadata.name}-{index}"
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
    metadata = pod.metadata
    deleted = metadata.deletionTimestamp.seconds - metadata.deletionGracePeriodSeconds
    exits = (status.state.terminated.finishedAt.seconds for status in _statuses(pod))
    # A node whose clock has just been set may report any time.
    past = (time for time in exits if time <= now + _CLOCK_ERROR_SECONDS)
    return max(metadata.creationTimestamp.seconds, deleted, *past)


def retry_at(pod: core.Pod, failures: int, now: int) -> int:
    """Returns when to replace a pod that is the last of `failures` failures in a row.

    Times are seconds since the epoch.
    """
    first = _RETRY_DELETED_SECONDS if is_deleting(pod) else _RETRY_SECONDS
    return _ended_at(pod, now) + min(first << min(failures - 1, 16), _RETRY_SECONDS_MAX)


@dataclass(frozen=True, slots=True)
class Streak:
    """The rounds of failures since a Job's last success, which set its back-off.

    Pods that ran side by side fail in one round. Times are seconds since the epoch.
    """

    rounds: int = 0
    failed_at: int = 0
    retry_at: int = 0

    def after(self, endings: Iterable[Ending], now: int) -> "Streak":
        """Returns the streak after these endings. A failure that it has seen before adds nothing."""
        streak = self
        for ending in sorted(endings, key=lambda each: _ended_at(each.pod, now)):
            pod = ending.pod
            rounds = streak.rounds + 1
            if ending.verdict is Verdict.SUCCESS:
                streak = Streak() if _ended_at(pod, now) > streak.failed_at else streak
            elif (
                ending.verdict is not Verdict.STOPPED
                and pod.metadata.creationTimestamp.seconds > streak.failed_at
            ):
                streak = Streak(rounds, _ended_at(pod, now), retry_at(pod, rounds, now))
        return streak
