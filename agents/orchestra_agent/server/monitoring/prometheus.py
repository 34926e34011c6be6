"""The agent's Prometheus metrics, named as in the kubelet and cAdvisor.

They are /metrics of the kubelet's API, and `serve` offers them at the address in the flag --metrics-listen.
"""

import asyncio
import binascii
from collections import Counter
from functools import lru_cache
from typing import TYPE_CHECKING

from orchestra.aio.actor import actor_of
from orchestra.aio.prometheus import Metrics, add_build_info, serve_metrics
from orchestra.aio.time_slicing import use_timed_budgets
from orchestra.base.go_x509.der import DerReader
from orchestra.base.log import get_logger
from orchestra.base.units import NS_PER_SECOND
from orchestra.objects.volumes import claim_name
from orchestra_agent.node import facts
from orchestra_agent.node.operations import OPERATIONS
from orchestra_agent.pod_model.lifecycle.states import Phase, Stage
from orchestra_agent.volumes.stats import plugin_of

if TYPE_CHECKING:
    from orchestra_agent.server.monitoring.metering import MeteredParts

_CPU = "Cumulative cpu time consumed in seconds."
_MEMORY = "Current working set in bytes."


async def agent_metrics(parts: "MeteredParts", *, with_usage: bool) -> Metrics:
    """Collects the node's metrics. Raises: RuntimeFailure.

    `with_usage` adds the CPU and memory usage that /metrics/resource and /metrics/cadvisor have too.
    """
    # A step of encoding the routes' histograms is too long for a budget that counts steps.
    use_timed_budgets()
    metrics = Metrics()
    metrics.gauge("kubelet_node_name", "The node's name; always 1.", 1, node=parts.context.settings.name)
    _add_pods(metrics, parts)
    _add_operations(metrics)
    _add_client_certificate(metrics, parts)
    await _add_volumes(metrics, parts)
    if with_usage:
        await _add_usage(metrics, parts)
    parts.add_feature_metrics(metrics)
    if (certificates := actor_of(parts.context.certificates)) is not None:
        certificates.add_metrics(metrics)
    add_build_info(metrics)
    metrics.add_process_metrics()
    return metrics


def _add_pods(metrics: Metrics, parts: "MeteredParts") -> None:
    states = Counter({"running": 0})
    for worker in parts.registry:
        for state in worker.state.containers:
            if state.is_active:
                states["running"] += 1
            elif state.phase is Phase.DONE:
                states["exited"] += 1
            else:
                # It waits for its first start, or for a restart.
                states["created"] += 1
    running = len(parts.registry.active_workers())
    metrics.gauge("kubelet_running_pods", "Pods on the node that have not ended.", running)
    for state_name, count in states.items():
        metrics.gauge("kubelet_running_containers", "Containers by state.", count, container_state=state_name)
    for signal, count in parts.evictions.counts.items():
        metrics.counter("kubelet_evictions", "Evicted pods, by the signal.", count, eviction_signal=signal)


def _add_operations(metrics: Metrics) -> None:
    seconds = OPERATIONS.pod_start_seconds
    help_ = "Time from a pod's arrival on the node until all its containers have started."
    metrics.histogram(
        "kubelet_pod_start_duration_seconds", help_, seconds.bounds, seconds.counts, seconds.total
    )
    for operation, seconds in OPERATIONS.pod_worker_seconds.items():
        metrics.histogram(
            "kubelet_pod_worker_duration_seconds",
            "Time to prepare a pod's sandbox (create), or to handle its change (update) or an event (sync).",
            seconds.bounds, seconds.counts, seconds.total, operation_type=operation,
        )  # fmt: skip
    started = OPERATIONS.started_pods
    errors = OPERATIONS.pod_start_errors
    metrics.counter("kubelet_started_pods_total", "Pods that the node has admitted.", started.total())
    metrics.counter("kubelet_started_pods_errors_total", "Failed attempts to start a pod.", errors.total())
    help_ = "Admitted pods with a user namespace."
    metrics.counter("kubelet_started_user_namespaced_pods_total", help_, started[True])
    help_ = "Failed attempts to start a pod with a user namespace."
    metrics.counter("kubelet_started_user_namespaced_pods_errors_total", help_, errors[True])
    for (container_type, code, reason), count in OPERATIONS.terminations.items():
        metrics.counter(
            "kubelet_terminated_containers_total", "Runs of containers that have ended.", count,
            container_type=container_type, exit_code=str(code), reason=reason,
        )  # fmt: skip
    for operation, seconds in OPERATIONS.runtime_seconds.items():
        help_ = "Operations of the container runtime."
        metrics.counter(
            "kubelet_runtime_operations_total", help_, sum(seconds.counts), operation_type=operation
        )
        help_ = "Failed operations of the container runtime."
        failed = OPERATIONS.runtime_errors[operation]
        metrics.counter("kubelet_runtime_operations_errors_total", help_, failed, operation_type=operation)
        metrics.histogram(
            "kubelet_runtime_operations_duration_seconds", "Duration of the container runtime's operations.",
            seconds.bounds, seconds.counts, seconds.total, operation_type=operation,
        )  # fmt: skip
    # Threads record these, so the loop needs a copy.
    for (operation, plugin, status), seconds in OPERATIONS.storage_seconds.copy().items():
        metrics.histogram(
            "storage_operation_duration_seconds", "Duration of the operations on volumes.",
            seconds.bounds, seconds.counts, seconds.total,
            operation_name=operation, status=status, volume_plugin=plugin,
        )  # fmt: skip


def _add_client_certificate(metrics: Metrics, parts: "MeteredParts") -> None:
    tls = parts.identity.tls
    if tls is None:
        return
    seconds_left = _expiry_seconds(tls.certificate) - parts.context.clock.wall_ns() // NS_PER_SECOND
    help_ = "Time until the node's client certificate expires, which is in the year 9999."
    metrics.gauge("kubelet_certificate_manager_client_ttl_seconds", help_, seconds_left)
    help_ = "Failures to renew the node's client certificate."
    failures = parts.identity.renewal_failures
    metrics.counter("kubelet_certificate_manager_client_expiration_renew_errors", help_, failures)


@lru_cache(maxsize=1)
def _expiry_seconds(chain: bytes) -> int:
    """Returns when the first certificate of a PEM chain expires, as a Unix time. Source: RFC 5280 §4.1.

    A full parser would load the library `cryptography`, which would add megabytes to the agent.
    """
    encoded = binascii.a2b_base64(chain.split(b"-----")[2])
    fields = DerReader(encoded, what="certificate").enter().enter()
    # The version, the serial number, the signature's algorithm and the issuer come before the validity.
    for _ in range(4):
        fields.read_any()
    validity = fields.enter()
    validity.read_time()
    return int(validity.read_time().timestamp())


async def _add_volumes(metrics: Metrics, parts: "MeteredParts") -> None:
    workers = parts.registry.active_workers()
    counts: Counter[tuple[str, str]] = Counter()
    for worker in workers:
        for volume in worker.pod.spec.volumes:
            bound = parts.context.volumes.volume_of(
                worker.pod.metadata.namespace, claim_name(worker.pod, volume)
            )
            plugin = plugin_of(volume, bound)
            if plugin:
                counts[plugin, "desired_state_of_world"] += 1
                counts[plugin, "actual_state_of_world"] += 0 if worker.state.stage is Stage.OPENING else 1
    for (plugin, state), count in counts.items():
        help_ = "Volumes that the node's pods need (desired), and volumes that are ready (actual)."
        metrics.gauge("volume_manager_total_volumes", help_, count, plugin_name=plugin, state=state)
    measured = await parts.pod_meter.volumes.of_pods(workers, only_claims=True)
    # Several pods may use one claim, which must appear once.
    by_claim = {(each.pod.metadata.namespace, each.claim): each.stats for each in measured}
    for (namespace, name), stats in by_claim.items():
        claim = {"namespace": namespace, "persistentvolumeclaim": name}
        if stats.capacity_bytes is not None:
            metrics.gauge(
                "kubelet_volume_stats_capacity_bytes", "A volume's size.", stats.capacity_bytes, **claim
            )
        if stats.available_bytes is not None:
            help_ = "A volume's free space."
            metrics.gauge("kubelet_volume_stats_available_bytes", help_, stats.available_bytes, **claim)
        if stats.used_bytes is not None:
            metrics.gauge(
                "kubelet_volume_stats_used_bytes", "A volume's used space.", stats.used_bytes, **claim
            )
        if stats.inodes is not None:
            metrics.gauge("kubelet_volume_stats_inodes", "Inodes of a volume's disk.", stats.inodes, **claim)
        if stats.inodes_free is not None:
            help_ = "Free inodes of a volume's disk."
            metrics.gauge("kubelet_volume_stats_inodes_free", help_, stats.inodes_free, **claim)
        if stats.inodes_used is not None:
            metrics.gauge(
                "kubelet_volume_stats_inodes_used", "A volume's used inodes.", stats.inodes_used, **claim
            )


async def _add_usage(metrics: Metrics, parts: "MeteredParts") -> None:
    usage = await parts.context.runtime.stats()
    for worker in parts.registry:
        pod = {"namespace": worker.pod.metadata.namespace, "pod": worker.pod.metadata.name}
        pod_usage = usage.get(worker.uid)
        if pod_usage is not None:
            metrics.counter("pod_cpu_usage_seconds_total", _CPU, pod_usage.cpu_millis_total / 1000, **pod)
            metrics.gauge("pod_memory_working_set_bytes", _MEMORY, pod_usage.memory_bytes, **pod)
        for state in worker.state.containers:
            name_in_runtime = worker.runner.name(state.plan.name, state.run)
            container_usage = usage.get(name_in_runtime)
            if container_usage is None:
                continue
            labels = {**pod, "container": state.plan.name}
            cpu = container_usage.cpu_millis_total / 1000
            metrics.counter("container_cpu_usage_seconds_total", _CPU, cpu, **labels)
            metrics.gauge(
                "container_memory_working_set_bytes", _MEMORY, container_usage.memory_bytes, **labels
            )
            metrics.gauge(
                "container_processes", "Processes in the container.", container_usage.processes, **labels
            )
            started = state.started_ns / NS_PER_SECOND
            metrics.gauge(
                "container_start_time_seconds", "Start of the container, in Unix time.", started, **labels
            )
    metrics.gauge("machine_cpu_cores", "CPU cores that the node may use.", facts.cpu_count())
    metrics.gauge("machine_memory_bytes", "The machine's total memory.", facts.memory_bytes())
    total_bytes, available_bytes = facts.total_and_available_memory()
    metrics.gauge("node_memory_working_set_bytes", _MEMORY, total_bytes - available_bytes)


async def serve(parts: "MeteredParts", listen: str) -> None:
    """Serves /metrics on the address `listen`, which has the form HOST:PORT, until it is cancelled."""
    async with serve_metrics(listen, lambda: agent_metrics(parts, with_usage=True)) as port:
        get_logger("agent").info("serving metrics", listen=listen, port=port)
        await asyncio.Event().wait()
