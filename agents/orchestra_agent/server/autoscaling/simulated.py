"""The counters of simulated containers, which follow from a load that a test or a benchmark sets."""

from collections.abc import Callable, Iterable, Sequence

from orchestra.base.clock import Clock
from orchestra.pb import core
from orchestra_agent.server.autoscaling.load_watch import SAMPLE_NS, Sample, Samples

# Says what a pod's container of some name uses now: cpu in millicores, and memory in bytes.
Load = Callable[[core.Pod, str], tuple[int, int]]
# A running container: its pod, name and run, and when it started by the wall clock.
Running = tuple[core.Pod, str, int, int]


def idle(pod: core.Pod, container: str) -> tuple[int, int]:
    """The load of a container that nobody uses."""
    return 0, 1 << 20


class SimulatedSampler:
    """A Sampler that adds up a load over time. running: gives the running containers of a pod, by its uid."""

    pause_ns = SAMPLE_NS

    def __init__(self, running: Callable[[str], Iterable[Running]], load: Load, clock: Clock) -> None:
        self._running = running
        self._load = load
        self._clock = clock
        self._at_ns = 0
        self._last: Samples = {}

    async def sample(self, uids: Sequence[str]) -> Samples:
        """Counts the present load for the whole time since the last sample."""
        then_ns, self._at_ns = self._at_ns, self._clock.monotonic_ns()
        found: dict[str, dict[str, Sample]] = {}
        for uid in uids:
            for pod, name, run, started_ns in self._running(uid):
                millis, memory = self._load(pod, name)
                last = self._last.get(uid, {}).get(name)
                cpu_ns = last.cpu_ns + (self._at_ns - then_ns) * millis // 1000 if last else 0
                age_ns = self._clock.wall_ns() - started_ns
                found.setdefault(uid, {})[name] = Sample(run, age_ns, cpu_ns, memory)
        self._last = found
        return found
