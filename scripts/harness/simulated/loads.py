"""Computes the CPU and memory usage of simulated containers, from a load that a test or a benchmark sets."""

from collections.abc import Callable, Iterable, Sequence

from orchestra.base.clock import Clock
from orchestra.pb import core
from orchestra_agent.server.autoscaling.load_watch import SAMPLE_NS, ContainerSample, Samples

# Takes a pod and a container's name, and returns the current usage: CPU in millicores, and memory in bytes.
LoadFunction = Callable[[core.Pod, str], tuple[int, int]]
# A running container: its pod, its name, its run number (which grows with each restart), and its start time
# in Unix nanoseconds.
SimulatedContainer = tuple[core.Pod, str, int, int]


def idle(pod: core.Pod, container: str) -> tuple[int, int]:
    """The load of an idle container."""
    return 0, 1 << 20


class SimulatedSampler:
    """Adds up containers' CPU time from their load.

    `running` returns the running containers of the pod with a given uid.
    """

    pause_ns = SAMPLE_NS

    def __init__(
        self, running: Callable[[str], Iterable[SimulatedContainer]], load: LoadFunction, clock: Clock
    ) -> None:
        self._running = running
        self._load = load
        self._clock = clock
        self._at_ns = 0
        self._last: Samples = {}

    async def sample(self, uids: Sequence[str]) -> Samples:
        """Returns each container's total CPU time and current memory, by pod uid and container name.

        It assumes that the current load has applied since the last sample.
        """
        then_ns = self._at_ns
        self._at_ns = self._clock.monotonic_ns()
        found: dict[str, dict[str, ContainerSample]] = {}
        for uid in uids:
            for pod, name, run_number, started_ns in self._running(uid):
                millicores, memory = self._load(pod, name)
                last = self._last.get(uid, {}).get(name)
                cpu_ns = last.cpu_ns + (self._at_ns - then_ns) * millicores // 1000 if last else 0
                age_ns = self._clock.wall_ns() - started_ns
                found.setdefault(uid, {})[name] = ContainerSample(
                    run=run_number, age_ns=age_ns, cpu_ns=cpu_ns, memory_bytes=memory
                )
        self._last = found
        return found
