"""Creates pod workers, and imports the code that runs pods only when the node gets its first pod.

Importing that code would take a tenth of the agent's start-up time. Modules that are imported at start-up
must therefore import `pods.worker` only for type checking. tests/integration/test_startup.py verifies that.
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
    """Returns a worker that is not started yet."""
    from orchestra_agent.pods.worker import PodWorker

    return PodWorker(pod, context, machine=machine, ports=ports)
