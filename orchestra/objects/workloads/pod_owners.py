"""Lists the kinds whose objects create pods from a template, directly or through other workloads."""

from typing import TYPE_CHECKING, Final

from orchestra.objects import kinds
from orchestra.objects.kinds import Kind

if TYPE_CHECKING:
    from orchestra.objects.kinds.families import WorkloadOrCronJob

WORKLOADS: "Final[tuple[Kind[WorkloadOrCronJob], ...]]" = (
    kinds.DEPLOYMENT,
    kinds.STATEFUL_SET,
    kinds.DAEMON_SET,
    kinds.REPLICA_SET,
    kinds.REPLICATION_CONTROLLER,
    kinds.JOB,
    kinds.CRON_JOB,
)
