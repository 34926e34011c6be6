"""The strategy for CronJob."""

from collections.abc import Iterable, Sequence

from orchestra.base.errors import Violation
from orchestra.base.units import NS_PER_SECOND
from orchestra.objects.defaults import set_if_absent, set_if_empty, set_pod_spec_defaults
from orchestra.objects.docs.jobs import JOB_SPEC_DOCS
from orchestra.objects.kinds import ApiObject
from orchestra.objects.printers.ages import age, time_since
from orchestra.objects.printers.description import Description, timestamp_text
from orchestra.objects.printers.labels import container_cells, selector_text
from orchestra.objects.strategies.job import describe_job_spec, job_warnings
from orchestra.objects.strategies.strategy import Strategy
from orchestra.objects.times import format_seconds
from orchestra.objects.validation.violations import FieldErrors
from orchestra.objects.workloads.jobs import RESCHEDULED, is_indexed
from orchestra.pb import batch, core, meta

DOCS = {
    "CronJob": {
        "": "Creates Jobs on a repeating schedule.",
        "spec": "The schedule and the template of the jobs.",
        "status": "The running jobs, and when a job last started and succeeded.",
    },
    "CronJobSpec": {
        "": "The schedule and the template of the jobs.",
        "concurrencyPolicy": "What happens if the previous job is still running: Allow (the default) starts "
        "another, Forbid does not, and Replace deletes the old job first.",
        "failedJobsHistoryLimit": "How many failed jobs are kept. Default 1.",
        "jobTemplate": "The template of new jobs.",
        "schedule": "Five cron fields (30 2 * * 1-5), a name (@daily), or an interval (@every 90s).",
        "startingDeadlineSeconds": "How long after its scheduled time a job may still start. Default: no "
        "limit.",
        "successfulJobsHistoryLimit": "How many completed jobs are kept. Default 3.",
        "suspend": "If true, no new jobs are started. Running jobs continue.",
        "timeZone": "The time zone of the schedule, such as Europe/Berlin. Default UTC.",
    },
    "JobTemplateSpec": {"metadata": "Labels and annotations of the jobs.", "spec": "The spec of the jobs."},
    **JOB_SPEC_DOCS,
    "CronJobStatus": {
        "": "The running jobs, and when a job last started and succeeded.",
        "active": "The jobs that have not finished.",
        "lastScheduleTime": "The latest scheduled time for which a job was created.",
        "lastSuccessfulTime": "When a job last succeeded.",
    },
}
# A Job's name is its CronJob's name, a hyphen, and a timestamp of up to 10 digits. It has to fit into the 63
# characters of a label's value.
_NAME_LENGTH_MAX = 52


class CronJobStrategy(Strategy[batch.CronJob]):
    name_is_used_in = "Pod names and hostnames"
    docs = DOCS
    columns = ("NAME", "SCHEDULE", "TIMEZONE", "SUSPEND", "ACTIVE", "LAST SCHEDULE", "AGE")
    wide_columns = ("CONTAINERS", "IMAGES", "SELECTOR")

    def set_defaults(self, obj: batch.CronJob) -> None:
        set_if_empty(obj.spec, "concurrencyPolicy", "Allow")
        set_if_absent(obj.spec, "suspend", False)
        set_if_absent(obj.spec, "successfulJobsHistoryLimit", 3)
        set_if_absent(obj.spec, "failedJobsHistoryLimit", 1)
        if obj.spec.jobTemplate.spec.HasField("template"):
            set_pod_spec_defaults(self.pod_template(obj).spec)

    def prepare_update(self, new: batch.CronJob, old: batch.CronJob, now_ns: int) -> None:
        is_rescheduled = (old.spec.suspend and not new.spec.suspend) or old.spec.schedule != new.spec.schedule
        if is_rescheduled and new.spec.HasField("startingDeadlineSeconds"):
            new.metadata.annotations[RESCHEDULED] = format_seconds(now_ns // NS_PER_SECOND)
        elif RESCHEDULED in old.metadata.annotations:
            new.metadata.annotations[RESCHEDULED] = old.metadata.annotations[RESCHEDULED]

    def validate(self, errors: FieldErrors, obj: batch.CronJob) -> None:
        from orchestra.objects.validation.workload.jobs import validate_job_spec

        spec = obj.spec
        template = obj.spec.jobTemplate
        name = obj.metadata.name
        if len(name) > _NAME_LENGTH_MAX:
            errors.invalid("metadata.name", name, f"must be no more than {_NAME_LENGTH_MAX} characters")
        _validate_schedule(errors, spec)
        errors.one_of("spec.concurrencyPolicy", spec.concurrencyPolicy, ("Allow", "Forbid", "Replace"))
        for field in ("startingDeadlineSeconds", "successfulJobsHistoryLimit", "failedJobsHistoryLimit"):
            errors.at_least(f"spec.{field}", getattr(spec, field), 0)
        validate_job_spec(errors, template.spec, "spec.jobTemplate.spec")
        if template.spec.HasField("selector"):
            why = "each job gets a generated selector"
            errors.invalid("spec.jobTemplate.spec.selector", template.spec.selector, why)
        if template.spec.manualSelector:
            errors.not_supported("spec.jobTemplate.spec.manualSelector", value="true", supported=("false",))

    def warnings(self, obj: batch.CronJob) -> Iterable[Violation]:
        from orchestra.objects.validation.metadata import validate_annotations, validate_labels
        from orchestra.objects.validation.pod.warnings import template_warnings

        # These mistakes leave the CronJob valid, but would make each of its Jobs invalid.
        errors = FieldErrors()
        template = obj.spec.jobTemplate
        if is_indexed(template.spec):
            _validate_indexed_name(errors, obj.metadata.name, template.spec)
        validate_labels(errors, template.metadata.labels, "spec.jobTemplate.metadata.labels")
        validate_annotations(errors, template.metadata.annotations, "spec.jobTemplate.metadata.annotations")
        for each in errors.violations:
            yield Violation(each.path, f"no job can be created: {each.message}")
        yield from template_warnings(self.pod_template(obj), "spec.jobTemplate.spec.template")
        yield from job_warnings(template.spec, "spec.jobTemplate.spec")

    def pod_template(self, obj: batch.CronJob) -> core.PodTemplateSpec:
        return obj.spec.jobTemplate.spec.template

    def table_row(self, obj: batch.CronJob, now_ns: int) -> list[str]:
        status = obj.status
        return [
            obj.metadata.name,
            obj.spec.schedule,
            obj.spec.timeZone or "<none>",
            str(obj.spec.suspend),
            str(len(status.active)),
            time_since(status.lastScheduleTime, now_ns) if status.HasField("lastScheduleTime") else "<none>",
            age(obj.metadata, now_ns),
            *container_cells(self.pod_template(obj).spec.containers),
            selector_text(obj.spec.jobTemplate.spec.selector),
        ]

    def describe(self, out: Description, obj: batch.CronJob, related: Sequence[ApiObject]) -> None:
        from orchestra.objects.printers.containers import describe_template

        spec = obj.spec
        last_schedule_time = obj.status.lastScheduleTime
        out.metadata(obj.metadata)
        out.field("Schedule", spec.schedule)
        out.field("Time Zone", spec.timeZone or "UTC")
        out.field("Concurrency Policy", spec.concurrencyPolicy)
        out.field("Suspend", spec.suspend)
        out.field("Successful Job History Limit", spec.successfulJobsHistoryLimit)
        out.field("Failed Job History Limit", spec.failedJobsHistoryLimit)
        if spec.HasField("startingDeadlineSeconds"):
            out.field("Starting Deadline Seconds", spec.startingDeadlineSeconds)
        describe_job_spec(out, spec.jobTemplate.spec)
        describe_template(out, self.pod_template(obj))
        out.field(
            "Last Schedule Time",
            timestamp_text(last_schedule_time) if last_schedule_time.seconds else "<unset>",
        )
        out.field("Next Schedule Time", _next_schedule_text(spec, out.now_ns))
        out.field("Active Jobs", ", ".join(job.name for job in obj.status.active) or "<none>")


def _validate_indexed_name(errors: FieldErrors, name: str, job: batch.JobSpec) -> None:
    """Checks that the name suits Indexed Jobs, whose pods' hostnames add `-<index>` to the Job's name."""
    length_max = _NAME_LENGTH_MAX - len(f"-{job.completions - 1}")
    if len(name) > length_max:
        errors.invalid("metadata.name", name, f"must be no more than {length_max} characters")
    if "." in name:
        errors.invalid(
            "metadata.name", name, "must not contain dots: it is in the host names of indexed pods"
        )


def _validate_schedule(errors: FieldErrors, spec: batch.CronJobSpec) -> None:
    from orchestra.objects.schedules import parse_schedule, parse_zone

    if not spec.schedule:
        errors.required("spec.schedule")
    elif "TZ=" in spec.schedule:
        errors.invalid("spec.schedule", spec.schedule, "name the zone in spec.timeZone")
    else:
        try:
            parse_schedule(spec.schedule)
        except ValueError as problem:
            errors.invalid("spec.schedule", spec.schedule, str(problem))
    if spec.HasField("timeZone"):
        try:
            parse_zone(spec.timeZone)
        except ValueError as problem:
            errors.invalid("spec.timeZone", spec.timeZone, str(problem))


def _next_schedule_text(spec: batch.CronJobSpec, now_ns: int) -> str:
    from orchestra.objects.schedules import parse_schedule

    if spec.suspend:
        return "<suspended>"
    try:
        time = parse_schedule(spec.schedule, spec.timeZone).next_after(now_ns // NS_PER_SECOND)
    except ValueError as problem:
        return f"<{problem}>"
    return "<never>" if time is None else timestamp_text(meta.Time(seconds=time))


STRATEGY = CronJobStrategy()
