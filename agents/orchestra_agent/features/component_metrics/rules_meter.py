"""Measures the syncs of a node's nftables rules for Services, under the metric names of kube-proxy.

Source: Kubernetes, pkg/proxy/metrics/metrics.go.
"""

import time
from typing import Final

from orchestra.aio.prometheus import Metrics
from orchestra.base.histogram import Histogram, exponential_bounds
from orchestra_agent.network.netfilter.kernel_services import KernelServices
from orchestra_agent.network.services.catalog import ServiceCatalog, ServiceKey

_BOUNDS_SECONDS: Final = exponential_bounds(0.001, 2, 15)


class RulesMeter:
    """Observes the catalog and the rules from its creation on. Times are monotonic seconds."""

    def __init__(self, catalog: ServiceCatalog, rules: KernelServices) -> None:
        self._rules = rules
        self._syncs = Histogram(_BOUNDS_SECONDS)
        self._delays = Histogram(_BOUNDS_SECONDS)
        self._failures = 0
        # The Unix time of the last successful sync, or 0.
        self._synced_at = 0.0
        # When each Service's oldest change that is not yet in the kernel has arrived.
        self._changed_at: dict[ServiceKey, float] = {}
        catalog.subscribe(self._service_changed)
        # `subscribe` has reported every existing Service as changed.
        self._changed_at.clear()
        rules.on_synced = self._synced

    def _service_changed(self, key: ServiceKey) -> None:
        # A node without a pod network has no rules, and would never remove the entry.
        if self._rules.has_layout:
            self._changed_at.setdefault(key, time.monotonic())

    def _synced(self, began: float) -> None:
        now = time.monotonic()
        self._syncs.observe(now - began)
        if self._rules.error:
            self._failures += 1
            return
        self._synced_at = time.time()
        # A change that arrived during the sync is left for the next one.
        for key in [key for key, changed_at in self._changed_at.items() if changed_at <= began]:
            self._delays.observe(now - self._changed_at.pop(key))

    def add_to(self, metrics: Metrics) -> None:
        metrics.histogram(
            "kubeproxy_sync_proxy_rules_duration_seconds", "Time spent writing changes to nftables.",
            self._syncs.bounds, self._syncs.counts, self._syncs.total,
        )  # fmt: skip
        metrics.histogram(
            "kubeproxy_network_programming_duration_seconds",
            "Time from the arrival of a Service's change at the node until the kernel has its rules.",
            self._delays.bounds, self._delays.counts, self._delays.total,
        )  # fmt: skip
        metrics.counter(
            "kubeproxy_sync_proxy_rules_nftables_sync_failures_total", "Failed syncs.", self._failures
        )
        if self._synced_at:
            metrics.gauge(
                "kubeproxy_sync_proxy_rules_last_timestamp_seconds",
                "Unix time of the last successful sync.",
                self._synced_at,
            )
