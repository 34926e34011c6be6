"""The kinds whose objects make pods from a template."""

from typing import Final

from orchestra.objects import kinds

WORKLOADS: Final = (
    kinds.DEPLOYMENT,
    kinds.STATEFUL_SET,
    kinds.DAEMON_SET,
    kinds.REPLICA_SET,
    kinds.REPLICATION_CONTROLLER,
    kinds.JOB,
    kinds.CRON_JOB,
)
