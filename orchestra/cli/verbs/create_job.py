"""Implements `orchestra create job` and `create cronjob`, which build these objects from flags.

Unlike Kubernetes, Orchestra allows a container without an image, which runs a program that is installed on
the node. So --image is optional.
"""

from orchestra.base.errors import UsageError
from orchestra.cli.command import Command
from orchestra.cli.flags import DRY_RUN, FIELD_MANAGER, OUTPUT, SHOW_MANAGED_FIELDS, VALIDATE, Flag
from orchestra.cli.resources import from_flags
from orchestra.cli.resources.changes import ChangePrinter
from orchestra.cli.session import Session
from orchestra.objects.kinds import CRON_JOB, kind_named
from orchestra.objects.workloads.jobs import job_from
from orchestra.pb import batch


def _job_spec_from_flags(session: Session, name: str, restart_policy: str) -> batch.JobSpec:
    image = session.options.image
    command = session.trailing_arguments or []
    if not image and not command:
        raise UsageError("nothing to run: give a command after --, or --image")
    spec = batch.JobSpec()
    spec.template.spec.restartPolicy = restart_policy
    # The container is named after the job. Unlike a job's name, a container's cannot contain dots.
    spec.template.spec.containers.append(
        from_flags.container(name.replace(".", "-"), image=image, command=command)
    )
    return spec


async def _job_from_cron_job(session: Session, name: str, source: str) -> batch.Job:
    """Builds a Job from the template of the CronJob that `source` names as `cronjob/NAME`."""
    if session.options.image or session.trailing_arguments:
        raise UsageError("--from takes the whole job from the cronjob: give neither --image nor a command")
    kind, _, cron_name = source.partition("/")
    if kind_named(kind.removesuffix(".batch")) is not CRON_JOB or not cron_name:
        raise UsageError(f'invalid --from "{source}": expected cronjob/NAME')
    job = job_from(await session.client.get(CRON_JOB, session.namespace, cron_name), name)
    job.metadata.annotations["cronjob.kubernetes.io/instantiate"] = "manual"
    return job


async def _create_job(session: Session) -> int:
    changes = ChangePrinter(session)
    name = from_flags.one_name(session.arguments, subcommand="job")
    if source := getattr(session.options, "from"):
        job = await _job_from_cron_job(session, name, source)
    else:
        job = batch.Job(spec=_job_spec_from_flags(session, name, restart_policy="Never"))
        job.metadata.name = name
    await changes.create(job)
    changes.finish()
    return 0


async def _create_cron_job(session: Session) -> int:
    changes = ChangePrinter(session)
    options = session.options
    cron_job = batch.CronJob()
    cron_job.metadata.name = from_flags.one_name(session.arguments, subcommand="cronjob")
    if not options.schedule:
        raise UsageError("--schedule is required, such as --schedule='30 2 * * *'")
    if options.restart not in ("OnFailure", "Never"):
        raise UsageError(f'invalid --restart "{options.restart}": expected OnFailure or Never')
    cron_job.spec.schedule = options.schedule
    if options.time_zone:
        cron_job.spec.timeZone = options.time_zone
    cron_job.spec.jobTemplate.spec.CopyFrom(
        _job_spec_from_flags(session, cron_job.metadata.name, options.restart)
    )
    await changes.create(cron_job)
    changes.finish()
    return 0


_COMMON_FLAGS = (
    DRY_RUN,
    OUTPUT,
    SHOW_MANAGED_FIELDS,
    FIELD_MANAGER,
    VALIDATE,
    Flag("image", "The image to run."),
)
_CRON_FLAGS = (
    *_COMMON_FLAGS,
    Flag(
        "restart",
        "The restart policy: OnFailure retries in the same pod, and Never retries in a new pod.",
        default="OnFailure",
    ),
    Flag("schedule", "When to run: five cron fields, a name such as @daily, or @every DURATION."),
    Flag("time-zone", "The time zone of the schedule, such as Europe/Berlin (default: UTC)."),
)

JOB_COMMANDS = (
    Command(
        "create job",
        "Create a job.",
        "NAME [--from=cronjob/NAME] [options] -- [COMMAND] [ARG...]",
        (*_COMMON_FLAGS, Flag("from", "Run the job of this cronjob now (cronjob/NAME).")),
        """
        orchestra create job migrate -- python3 migrate.py
        orchestra create job backup-now --from=cronjob/backup
        """,
        _create_job,
        takes_command=True,
    ),
    *(
        Command(
            f"create {word}",
            "Create a cron job.",
            "NAME --schedule=SCHEDULE [options] -- [COMMAND] [ARG...]",
            _CRON_FLAGS,
            "orchestra create cronjob backup --schedule='30 2 * * *' -- /opt/backup.sh",
            _create_cron_job,
            takes_command=True,
        )
        for word in ("cronjob", "cj")
    ),
)
