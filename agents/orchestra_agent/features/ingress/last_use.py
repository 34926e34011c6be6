"""Derives from HAProxy's request counters when each Service was last used through the ingress proxy."""

from collections.abc import Iterable, Mapping

from orchestra_agent.features.ingress.haproxy.desired import Address, RequestCounters, ServicePort


class LastUseTracker:
    """Tracks when each Service was last used.

    A recorded time may be later than the real last use, which at worst delays the scaling to zero. A reload
    of HAProxy counts as a use of every Service: the old worker process's final counts are lost, so
    requests since the previous reading could go unnoticed.
    """

    def __init__(self) -> None:
        # The last reading by NAMESPACE/NAME: how often HAProxy had reloaded, the total of the Service's
        # requests, and whether any of them was open.
        self._readings: dict[str, tuple[int, int, bool]] = {}
        # By NAMESPACE/NAME: the time of the last reading that showed an open request or any change.
        self.used_at: dict[str, float] = {}

    def record(
        self,
        counters: RequestCounters,
        services: Mapping[ServicePort, str],
        endpoints: Mapping[str, Iterable[Address]],
        now: float,
    ) -> None:
        """Records one reading.

        `services` maps each port of a Service to that Service's NAMESPACE/NAME. `endpoints` has the
        addresses of each Service's pods, by the same name. `now` is the event loop's time, in seconds.
        """
        totals = dict.fromkeys(services.values(), 0)
        # The Services that have an open request.
        busy = {
            service
            for service in totals
            if any(address in counters.old_worker_endpoints for address in endpoints.get(service, ()))
        }
        for port, service in services.items():
            open_requests, requests_since_reload = counters.requests.get(port, (0, 0))
            totals[service] += requests_since_reload
            if open_requests:
                busy.add(service)
        before = self._readings
        used_at = self.used_at
        self._readings = {each: (counters.reloads, total, each in busy) for each, total in totals.items()}
        self.used_at = {
            each: used_at[each] if before.get(each) == reading and each not in busy else now
            for each, reading in self._readings.items()
        }
