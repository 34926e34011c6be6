"""Reports the work queues of the running controllers, under the metric names of client-go's workqueue.

A queue is measured from the first scrape that asks for it, so a cluster without monitoring pays nothing. Each
queue is reported in one place: at the API port if Kubernetes runs its controller inside kube-apiserver, and
otherwise at the port of kube-controller-manager.
"""

from collections import Counter, defaultdict
from typing import Final

from orchestra.aio.prometheus import Metrics
from orchestra.aio.workqueue import QueueMeter
from orchestra.control.controllers.framework.runner import RUNNING_QUEUES

# By the controllers' names.
_API_SERVER_CONTROLLERS: Final = (
    "api-service",
    "apiservice",
    "cluster-ip",
    "crd-finalizer",
    "crd-naming",
    "flow-control",
    "local-apiservice",
)


def add_queue_metrics(metrics: Metrics, *, of_api_server: bool) -> None:
    """Adds the queues of kube-apiserver's controllers, or those of all other controllers."""
    # Several controllers may have one name, as those of Ingresses do. Their queues are reported as one.
    depths: Counter[str] = Counter()
    sums: defaultdict[str, QueueMeter] = defaultdict(QueueMeter)
    for queue, name in RUNNING_QUEUES.items():
        if (name in _API_SERVER_CONTROLLERS) == of_api_server:
            queue.meter = queue.meter or QueueMeter()
            depths[name] += len(queue)
            sums[name].add_counters(queue.meter)
    for name, meter in sums.items():
        metrics.gauge("workqueue_depth", "Keys that wait for a controller's worker.", depths[name], name=name)
        metrics.counter("workqueue_adds_total", "Keys that were queued.", meter.adds, name=name)
        metrics.counter("workqueue_retries_total", "Keys queued after a failure.", meter.retries, name=name)
        metrics.histogram(
            "workqueue_queue_duration_seconds", "Time that a key has waited for a worker.",
            meter.waits.bounds, meter.waits.counts, meter.waits.total, name=name,
        )  # fmt: skip
        metrics.histogram(
            "workqueue_work_duration_seconds", "Duration of a reconcile.",
            meter.work.bounds, meter.work.counts, meter.work.total, name=name,
        )  # fmt: skip
