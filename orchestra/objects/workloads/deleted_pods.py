"""Interprets the record that a node keeps with the logs of a deleted pod."""

from typing import Final

from orchestra.pb import api_v1_logs_pb2 as logs

# The most pods in one answer, of a node or of the leader.
LISTED_MAX: Final = 200
# Those of SIGKILL and SIGTERM, with which a deletion ends a container.
_STOPPED_EXIT_CODES: Final = (137, 143)


def is_failure(run: logs.KeptRun) -> bool:
    """Whether a run has failed by itself, and was not just stopped."""
    return run.reason == "OOMKilled" or run.exit_code not in (0, *_STOPPED_EXIT_CODES)


def has_failed(pod: logs.DeletedPod) -> bool:
    """Whether the pod was evicted, could not start, left a Job unfinished, or has a failed run."""
    return bool(pod.reason) or pod.is_unfinished or any(map(is_failure, pod.runs))


def main_run(pod: logs.DeletedPod) -> logs.KeptRun | None:
    """Returns the run that best explains the pod's end: a failed one, or else the default container's."""
    return min(pod.runs, key=lambda run: not is_failure(run), default=None)


def find_run(pod: logs.DeletedPod, container: str, *, is_previous: bool) -> logs.KeptRun | None:
    """Returns a container's last run or the one before, if its log is kept."""
    return next(
        (run for run in pod.runs if (run.container, run.is_previous) == (container, is_previous)), None
    )


def outcome_of(pod: logs.DeletedPod) -> str:
    """Returns a few words on how the pod has ended."""
    run = main_run(pod)
    if pod.reason or run is None:
        return pod.reason
    if is_failure(run):
        return f"{run.reason}, exit code {run.exit_code}"
    return "Completed" if run.reason == "Completed" and not pod.is_unfinished else "Stopped"
