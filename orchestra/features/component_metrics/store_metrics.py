"""Reports a master's member of the store under the metric names of etcd, for etcd's alerts and dashboards.

The port 2381, which serves them, needs no credentials, as with kubeadm, so these metrics must reveal no key
and no value of the store.
"""

from orchestra.aio.prometheus import Metrics
from orchestra.store.replication.member import Member
from orchestra.store.replication.network.grpc_transport import GrpcTransport


def store_metrics(member: Member, transport: GrpcTransport | None) -> Metrics:
    """Returns the metrics of one scrape. `transport` is None if the master has no port for other masters."""
    metrics = Metrics()
    status = member.status()
    metrics.gauge("etcd_server_has_leader", "Whether this member knows a leader.", int(status.leader != 0))
    metrics.gauge("etcd_server_is_leader", "Whether this member leads.", int(status.leader == status.id))
    metrics.gauge("etcd_server_is_learner", "Whether this member has no vote.", int(status.is_learner))
    metrics.counter("etcd_server_leader_changes_seen_total", "New leaders seen.", member.leader_changes)
    metrics.gauge("etcd_server_proposals_committed_total", "Raft's commit index.", status.raft_index)
    metrics.gauge("etcd_server_proposals_applied_total", "Raft's applied index.", status.applied_index)
    metrics.gauge("etcd_server_proposals_pending", "Writes that wait for Raft.", len(member.proposals))
    metrics.counter(
        "etcd_server_proposals_failed_total",
        "Writes that Raft has not committed in time.",
        member.proposals.expired_count,
    )
    metrics.gauge("etcd_debugging_mvcc_keys_total", "Keys in the store.", len(member.machine))
    # The store rewrites its snapshots whole, so it has no unused pages that a defragmentation would free.
    size_help = "The size of the newest snapshot and the Raft log after it."
    metrics.gauge("etcd_mvcc_db_total_size_in_bytes", size_help, status.state_bytes)
    metrics.gauge("etcd_mvcc_db_total_size_in_use_in_bytes", size_help, status.state_bytes)
    syncs = member.disk_latency.durations
    metrics.histogram(
        "etcd_disk_wal_fsync_duration_seconds", "Time spent writing and syncing the Raft log.",
        syncs.bounds, syncs.counts, syncs.total,
    )  # fmt: skip
    if transport is not None:
        _add_peers(metrics, transport)
    metrics.add_process_metrics()
    return metrics


def _add_peers(metrics: Metrics, transport: GrpcTransport) -> None:
    for link in transport.links():
        peer = f"{link.peer:x}"
        sent_help = "Estimated size of the messages sent to another member."
        received_help = "Estimated size of the messages received from another member."
        failures_help = "Messages that were dropped, because another member was unreachable or too slow."
        metrics.counter("etcd_network_peer_sent_bytes_total", sent_help, link.sent_bytes, To=peer)
        metrics.counter(
            "etcd_network_peer_received_bytes_total", received_help, link.received_bytes, From=peer
        )
        metrics.counter("etcd_network_peer_sent_failures_total", failures_help, link.dropped, To=peer)
