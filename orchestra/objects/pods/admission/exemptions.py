"""Settings that Kubernetes accepts in a pod template but refuses in a pod, and that stored workloads have.

Ratcheting cannot tell such a workload from a new one, because both are valid. So a migration lists the
settings in the workload's annotation EXEMPT_SETTINGS, each as FIELD=VALUE, and its pods may go on having
them.
"""

from typing import Final

from orchestra.objects.kinds import (
    CRON_JOB,
    DAEMON_SET,
    DEPLOYMENT,
    JOB,
    REPLICA_SET,
    REPLICATION_CONTROLLER,
    STATEFUL_SET,
    ApiObject,
    Kind,
)

EXEMPT_SETTINGS: Final = "orchestra.dev/exempt-settings"
WORKLOAD_KINDS: Final[tuple[Kind, ...]] = (
    CRON_JOB,
    DAEMON_SET,
    DEPLOYMENT,
    JOB,
    REPLICA_SET,
    REPLICATION_CONTROLLER,
    STATEFUL_SET,
)


def is_exempt(workload: ApiObject, field: str, value: str) -> bool:
    return f"{field}={value}" in workload.metadata.annotations.get(EXEMPT_SETTINGS, "").split(",")


def copy_exemptions(source: ApiObject | None, workload: ApiObject) -> None:
    """Gives a workload exactly the exemptions of `source`."""
    if source is not None and EXEMPT_SETTINGS in source.metadata.annotations:
        workload.metadata.annotations[EXEMPT_SETTINGS] = source.metadata.annotations[EXEMPT_SETTINGS]
    else:
        workload.metadata.annotations.pop(EXEMPT_SETTINGS, None)
