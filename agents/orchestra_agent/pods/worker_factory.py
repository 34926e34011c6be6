"""Creates pod workers. The code that runs pods is imported here, when the node gets its first pod.

That code is a tenth of an agent's start. A module that every agent loads must therefore import
`pods.worker` only for type checking. tests/integration/test_startup.py verifies that.
"""

from typing import TYPE_CHECKING

from orchestra.pb import core
from orchestra_agent.pod_model.spec.environment import HostPort
from orchestra_agent.pods.context import WorkerContext

if TYPE_CHECKING:
    from orchestra_agent.pod_model.lifecycle.machine import PodMachine
    from orchestra_agent.pods.worker import PodWorker


def new_worker(
    pod: core.Pod,
    context: WorkerContext,
    machine: "PodMachine | None",
    ports: dict[str, list[HostPort]] | None = None,
) -> "PodWorker":
    """Returns a worker that is not started yet. See PodWorker for the arguments."""
    from orchestra_agent.pods.worker import PodWorker

    return PodWorker(pod, context, machine=machine, ports=ports)
