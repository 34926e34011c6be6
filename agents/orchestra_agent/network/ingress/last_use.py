"""Works out from HAProxy's counters when the Services that wake were last used. Pure."""

from collections.abc import Iterable, Mapping

from orchestra_agent.network.ingress.haproxy.desired import Address, Counters, ServicePort


class Use:
    """When each Service was last seen in use. That is never earlier than its last request has ended.

    A reload counts as use, because the old worker takes its last counts with it.
    """

    def __init__(self) -> None:
        # By NAMESPACE/NAME: the last reading, and the time of the last one that has shown use.
        self._readings: dict[str, tuple[int, int, bool]] = {}
        self.used_at: dict[str, float] = {}

    def note(
        self,
        counters: Counters,
        services: Mapping[ServicePort, str],
        endpoints: Mapping[str, Iterable[Address]],
        now: float,
    ) -> None:
        """Takes a reading. `services` has the Service of each port, and `endpoints` those of each Service."""
        totals = dict.fromkeys(services.values(), 0)
        busy = {each for each in totals if any(at in counters.busy_before for at in endpoints.get(each, ()))}
        for port, service in services.items():
            current, total = counters.requests.get(port, (0, 0))
            totals[service] += total
            if current:
                busy.add(service)
        before = self._readings
        used_at = self.used_at
        self._readings = {each: (counters.reloads, total, each in busy) for each, total in totals.items()}
        self.used_at = {
            each: used_at[each] if before.get(each) == reading and each not in busy else now
            for each, reading in self._readings.items()
        }
