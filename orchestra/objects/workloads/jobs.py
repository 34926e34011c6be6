"""The labels, annotations and conditions of Jobs."""

from typing import Final

from orchestra.pb import batch

# This finalizer keeps a pod until the Job's status has counted it as succeeded or failed.
TRACKING_FINALIZER: Final = "batch.kubernetes.io/job-tracking"
NAME_LABEL: Final = "batch.kubernetes.io/job-name"
UID_LABEL: Final = "batch.kubernetes.io/controller-uid"
# The key of both the label and the annotation that hold a pod's completion index.
INDEX: Final = "batch.kubernetes.io/job-completion-index"
# Pod annotations for backoffLimitPerIndex, about the earlier pods with the same index: how many failures
# count towards the limit, and how many the podFailurePolicy has ignored.
INDEX_FAILURES: Final = "batch.kubernetes.io/job-index-failure-count"
INDEX_IGNORED_FAILURES: Final = "batch.kubernetes.io/job-index-ignored-failure-count"
# On a CronJob's Job, this annotation holds the time for which the Job was scheduled.
SCHEDULED_AT: Final = "batch.kubernetes.io/cronjob-scheduled-timestamp"
# On a CronJob's Job: the scheduled time of the run before it, whose Job may have been deleted.
PREVIOUS_RUN: Final = "orchestra.dev/previous-run"
# On a CronJob that may skip runs: when it was resumed or got its schedule. Earlier times were not missed.
RESCHEDULED: Final = "orchestra.dev/rescheduled"
# On a Job, with the value "true": a pod that is deleted, evicted or stopped by a problem of its node is
# replaced, and counts neither as a success nor as a failure. Without the annotation, a server that exits with
# status 0 when its node is drained completes its Job.
REPLACE_INTERRUPTED: Final = "orchestra.dev/replace-interrupted-pods"

COMPLETE: Final = "Complete"
FAILED: Final = "Failed"
SUSPENDED: Final = "Suspended"
# These two conditions say that the outcome is decided, although pods may still run.
SUCCESS_CRITERIA_MET: Final = "SuccessCriteriaMet"
FAILURE_TARGET: Final = "FailureTarget"
# The reason for the failure of a Compose service's Job whose pod was deleted while it ran.
INTERRUPTED: Final = "Interrupted"


def true_condition(status: batch.JobStatus, *types: str) -> batch.JobCondition | None:
    """Returns the first condition with the status "True" and one of these types, or None."""
    return next((each for each in status.conditions if each.type in types and each.status == "True"), None)


def finished_condition(job: batch.Job) -> batch.JobCondition | None:
    """Returns the condition Complete or Failed, or None if the Job has not finished."""
    return true_condition(job.status, COMPLETE, FAILED)


def may_run_pods(job: batch.Job) -> bool:
    """Whether the Job may still run pods: it has not finished and is not being deleted."""
    return finished_condition(job) is None and not job.metadata.HasField("deletionTimestamp")


def may_ignore_failures(job: batch.Job) -> bool:
    return any(rule.action == "Ignore" for rule in job.spec.podFailurePolicy.rules)


def runs_once(job: batch.Job) -> bool:
    """Whether the Job does not replace a pod that is evicted."""
    spec = job.spec
    retries = spec.backoffLimitPerIndex if spec.HasField("backoffLimitPerIndex") else spec.backoffLimit
    replaces_interrupted = job.metadata.annotations.get(REPLACE_INTERRUPTED) == "true"
    return not (retries or may_ignore_failures(job) or replaces_interrupted)


def is_indexed(spec: batch.JobSpec) -> bool:
    """Whether each pod has a completion index."""
    return spec.completionMode == "Indexed"


def has_built_in_controller(job: batch.Job) -> bool:
    return job.spec.managedBy in ("", "kubernetes.io/job-controller")


def generated_labels(job: batch.Job) -> dict[str, str]:
    """Returns the labels that a Job's pod template gets unless the Job has manualSelector."""
    name = job.metadata.name
    uid = job.metadata.uid
    return {NAME_LABEL: name, "job-name": name, UID_LABEL: uid, "controller-uid": uid}


def job_from(cron_job: batch.CronJob, name: str) -> batch.Job:
    """Returns a new Job from a CronJob's template, with the CronJob as its controller."""
    template = cron_job.spec.jobTemplate
    owner = cron_job.metadata
    job = batch.Job(spec=template.spec)
    job.metadata.name = name
    job.metadata.namespace = owner.namespace
    job.metadata.labels.update(template.metadata.labels)
    job.metadata.annotations.update(template.metadata.annotations)
    job.metadata.ownerReferences.add(
        apiVersion="batch/v1",
        kind="CronJob",
        name=owner.name,
        uid=owner.uid,
        controller=True,
        blockOwnerDeletion=True,
    )
    return job
