"""Lists the pods that a workload or a Service selects, for commands such as `logs deployment/web`."""

from typing import TYPE_CHECKING

from orchestra.base.errors import OrchestraError
from orchestra.objects.kinds import POD, ApiObject, kind_of
from orchestra.objects.strategies.strategy import strategy_of
from orchestra.pb import core

if TYPE_CHECKING:
    from orchestra.client.client import Client


async def pods_of(client: "Client", obj: ApiObject) -> list[core.Pod]:
    """Returns the object's pods, the ready ones first. Raises: OrchestraError if it has no selector."""
    selector = strategy_of(kind_of(obj)).pod_selector(obj)
    if not selector:
        raise OrchestraError(f'"{obj.metadata.name}" selects no pods')
    answer = await client.list(POD, obj.metadata.namespace, labels=selector)
    return sorted(answer.items, key=_ready_first_key)


def _ready_first_key(pod: core.Pod) -> tuple[bool, bool, bool, str]:
    ready = any(c.type == "Ready" and c.status == "True" for c in pod.status.conditions)
    return (
        pod.metadata.HasField("deletionTimestamp"),
        not ready,
        pod.status.phase != "Running",
        pod.metadata.name,
    )
