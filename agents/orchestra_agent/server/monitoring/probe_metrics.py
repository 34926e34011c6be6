"""Renders /metrics/probes of the kubelet's API: the results and durations of the containers' probes."""

from orchestra.aio.prometheus import Metrics
from orchestra_agent.pods.registry import PodRegistry


def probe_metrics(registry: PodRegistry) -> Metrics:
    """Returns the metrics of the pods that have not ended."""
    metrics = Metrics()
    for worker in registry.active_workers():
        metadata = worker.pod.metadata
        for container, counts in worker.runner.probe_counts.items():
            labels = {"container": container, "namespace": metadata.namespace, "pod": metadata.name}
            for (probe_type, result), count in counts.results.items():
                metrics.counter(
                    "prober_probe_total", "Probes of a container, by result.", count,
                    pod_uid=worker.uid, probe_type=probe_type, result=result, **labels,
                )  # fmt: skip
            for probe_type, seconds in counts.seconds.items():
                metrics.histogram(
                    "prober_probe_duration_seconds", "Duration of the probes that have not failed.",
                    seconds.bounds, seconds.counts, seconds.total, probe_type=probe_type, **labels,
                )  # fmt: skip
    return metrics
