"""The tracking finalizer, which keeps a Job's pod in the store until the Job has counted it.

Source: Kubernetes' pkg/controller/job/tracking_utils.go.
"""

from orchestra.control.controllers.plans.pods import is_deleting, is_finished
from orchestra.objects.workloads import jobs
from orchestra.pb import core


def has_tracking_finalizer(pod: core.Pod) -> bool:
    """Whether the pod has the finalizer that keeps it until its Job has counted it."""
    return jobs.TRACKING_FINALIZER in pod.metadata.finalizers


def add_tracking_finalizer(pod: core.Pod) -> bool:
    """Adds the finalizer in place. Returns False if the pod has it already, or is being deleted."""
    if has_tracking_finalizer(pod) or is_deleting(pod):
        return False
    pod.metadata.finalizers.append(jobs.TRACKING_FINALIZER)
    return True


def remove_tracking_finalizer(pod: core.Pod) -> bool:
    """Removes the finalizer in place. Returns False if the pod does not have it."""
    if not has_tracking_finalizer(pod):
        return False
    pod.metadata.finalizers[:] = [each for each in pod.metadata.finalizers if each != jobs.TRACKING_FINALIZER]
    return True


def has_ended(pod: core.Pod) -> bool:
    """Whether the pod has succeeded or failed, or is being deleted with a grace period of 0.

    In the last case, only finalizers keep the pod in the store. The Job must not wait for it to succeed or
    fail, because its node may never report that.
    """
    return is_finished(pod) or (is_deleting(pod) and not pod.metadata.deletionGracePeriodSeconds)
