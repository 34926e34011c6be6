"""Runs benchmarks and prints their figures: `./scripts/bench [NAME...] [--json]`."""

import asyncio
import sys
import traceback
from collections.abc import Awaitable, Callable

import uvloop

import orchestra.aio.rpc  # noqa: F401 - sets the environment that gRPC reads when it is imported
from orchestra.base import log as logging
from scripts.benchmarks import (
    autoscaling,
    backups,
    compose,
    csi_volumes,
    dashboard,
    definitions,
    dns,
    etcd_benchmark,
    idle,
    image_pull,
    image_start,
    ingress,
    jobs,
    load_balancer,
    mesh,
    mirrors,
    node,
    one_node,
    placement,
    pods,
    policies,
    power_cut,
    push,
    pytest_clusters,
    reach,
    real_node,
    rest,
    rolling,
    security,
    services,
    startup,
    status,
    store,
    transfers,
    volume_move,
    waking,
)
from scripts.benchmarks.figures import Figure, Incomplete
from scripts.benchmarks.scale import backoff, rate, real_agent
from scripts.benchmarks.scale import run as scale
from scripts.benchmarks.small_machine.run import small_machine
from scripts.harness.own_network import own_network

Benchmark = Callable[[], Awaitable[list[Figure]]]

# The function that measures each figure. One function may measure several.
BENCHMARKS: dict[str, Benchmark] = {
    "pod_start_ms": pods.pod_start_ms,
    "job_start_ms": jobs.job_start_ms,
    "jobs_per_s": jobs.jobs_per_s,
    "agent_failover_ms": pods.agent_failover_ms,
    "power_cut_ms": power_cut.power_cut_ms,
    "exec_ms": reach.exec_ms,
    "command_cpu_ms": reach.command_cpu_ms,
    "startup": startup.startup,
    "log_mb_per_s": reach.log_mb_per_s,
    "agent_idle_mb": idle.agent_idle,
    "agent_idle_cpu_pct": idle.agent_idle,
    "master_idle_mb": idle.master_idle_mb,
    "idle_disk_bytes_min": idle.idle_disk_bytes_min,
    "image_start_ms": image_start.image_start_ms,
    "spawn_ms": node.spawn_ms,
    "image_pod_start_ms": real_node.real_node,
    "exec_command_ms": real_node.real_node,
    "one_node": one_node.one_node,
    "test_cluster": pytest_clusters.test_cluster,
    "test_cluster_leftovers": pytest_clusters.test_cluster_leftovers,
    "csi_pod_start_ms": csi_volumes.csi_pod_start_ms,
    "csi_new_claim_pod_start_ms": csi_volumes.csi_pod_start_ms,
    "pod_overhead_mb": node.pod_overhead_mb,
    "pods_per_s": rate.pods_per_s,
    "backoff_overrun_ms": backoff.backoff_overrun_ms,
    "scale": scale.scale,
    "large_cluster_agent_mb": real_agent.large_cluster_agent_mb,
    "schedule_per_s": placement.schedule_per_s,
    "scale_up_ms": autoscaling.scale_up_ms,
    "agent_measuring_cpu_pct": autoscaling.agent_measuring_cpu_pct,
    "rolling_failed_requests": rolling.rolling_failed_requests,
    "new_service_failed_requests": rolling.new_service_failed_requests,
    "wake_ms": waking.wake_ms,
    "wake_failed_requests": waking.wake_failed_requests,
    "service_throughput_ratio": services.service_costs,
    "service_latency_ratio": services.service_costs,
    "endpoint_change_ms": services.service_costs,
    "ingress_throughput_ratio": ingress.ingress_costs,
    "new_route_ms": ingress.ingress_costs,
    "ingress_failed_requests": ingress.ingress_failed_requests,
    "http2_transfer_ratio": transfers.http2_transfer_ratio,
    "policy_throughput_ratio": policies.policy_costs,
    "policy_pod_start_ms": policies.policy_costs,
    "store_put_per_s": store.store_put_per_s,
    "store_txn_ops_per_s": store.store_txn_ops_per_s,
    "store_range_per_s": store.store_range_per_s,
    "watch_fanout_per_s": store.watch_fanout_per_s,
    "watch_delay_us": store.watch_delay_us,
    "calls_per_s": etcd_benchmark.calls_per_s,
    "etcd_benchmark": etcd_benchmark.etcd_benchmark,
    "rest": rest.rest,
    "definitions": definitions.definitions,
    "load_balancer_failover_ms": load_balancer.load_balancer_failover_ms,
    "mesh_throughput_ratio": mesh.mesh_throughput_ratio,
    "mesh_recovery_ms": mesh.mesh_recovery_ms,
    "mesh_agent_idle_mb": mesh.mesh_agent_idle_mb,
    "leader_failover_ms": store.leader_failover_ms,
    "security_cost": security.security_cost,
    "compose": compose.compose,
    "push_ms": push.push_ms,
    "volume_move_ms": volume_move.volume_move_ms,
    "backup": backups.backup,
    "small_backups": backups.small_backups,
    "backup_with_reflinks": backups.backup_with_reflinks,
    "mirror_write_ratio": mirrors.mirror_write_ratio,
    "mirror_agent_growth_mb": mirrors.mirror_agent_growth_mb,
    "image_pull_ms": image_pull.image_pull_ms,
    "dashboard": dashboard.dashboard,
    "status_ms": status.status,
    "small_machine": small_machine,
    "dns_per_s": dns.dns_per_s,
}


def main(arguments: list[str]) -> int:
    """Runs the named benchmarks, by default all. Returns the exit code."""
    as_json = "--json" in arguments
    names = [word for word in arguments if word != "--json"] or list(BENCHMARKS)
    unknown = [name for name in names if name not in BENCHMARKS]
    if unknown:
        print(
            f"error: unknown benchmark: {', '.join(unknown)} (known: {', '.join(BENCHMARKS)})",
            file=sys.stderr,
        )
        return 2
    logging.configure(0)
    failed = 0
    for run in dict.fromkeys(BENCHMARKS[name] for name in names):
        try:
            with own_network(), asyncio.Runner(loop_factory=uvloop.new_event_loop) as runner:
                figures = runner.run(_measure(run))
        except Exception as error:  # noqa: BLE001 - one that fails must not stop the others
            why = str(error) or "it took too long"
            print(f"error: {run.__name__} failed: {type(error).__name__}: {why}", file=sys.stderr)
            if isinstance(error, ExceptionGroup):
                # The group's own message does not say what has failed.
                traceback.print_exception(error)
            failed = 1
            figures = error.figures if isinstance(error, Incomplete) else []
        for figure in figures:
            print(figure.as_json() if as_json else figure.as_text(), flush=True)
    return failed


async def _measure(run: Benchmark) -> list[Figure]:
    return await run()


if __name__ == "__main__":
    sys.exit(main(sys.argv[1:]))
