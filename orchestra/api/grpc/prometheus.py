"""The master's metrics for Prometheus: calls and the store, and on the leading master the cluster's objects.

Names are those of kube-state-metrics, etcd and gRPC's libraries where they mean the same.
"""

from collections.abc import AsyncIterator
from typing import Final

from orchestra.aio.prometheus import Metrics, add_process_metrics
from orchestra.aio.rpc.server import RpcServer
from orchestra.aio.time_slicing import yield_if_due
from orchestra.api.grpc.cluster_info import MasterInfo
from orchestra.base.errors import DeadlineExceeded
from orchestra.control.agents.hub import AgentHub
from orchestra.objects.kinds import (
    DEPLOYMENT,
    MUTATING_WEBHOOK_CONFIGURATION,
    NODE,
    POD,
    Kind,
    ObjectT,
)
from orchestra.objects.pods.phases import PHASES
from orchestra.store.informer import Informers
from orchestra.store.kv.contract import StoreUnavailable
from orchestra.store.mvcc.keyindex import prefix_end
from orchestra.store.mvcc.model import Range
from orchestra.store.objects import ObjectStore

# Each pod has six series. Those of 150,000 pods would be 100 MB for each scrape.
POD_SERIES_MAX: Final = 10_000


async def master_metrics(
    objects: ObjectStore, server: RpcServer, info: MasterInfo, hub: AgentHub | None, relayed: int = 0
) -> Metrics:
    """One scrape. hub: None when this master does not lead. relayed: sessions that it passes on."""
    figures = Metrics()
    for (service, method, code), count in sorted(server.handled.items()):
        figures.counter(
            "grpc_server_handled_total", "Calls that have ended, by outcome.", count,
            grpc_service=service, grpc_method=method, grpc_code=code,
        )  # fmt: skip
    figures.gauge("orchestra_streams", "Streaming calls that are open.", server.streams)
    accepted = "Connections that the API port has accepted."
    figures.counter("orchestra_connections_accepted_total", accepted, server.accepted)
    figures.gauge("orchestra_agents_held", "Agents' sessions that this master relays to the leader.", relayed)
    leads = int(hub is not None)
    figures.gauge("etcd_server_is_leader", "Whether this master leads.", leads)
    figures.gauge("orchestra_store_revision", "The store's newest revision here.", objects.store.revision)
    written = info.disk_bytes_written()
    figures.counter("orchestra_store_disk_bytes_total", "Bytes written to disk.", written)
    for actor in info.actors():
        restarts = "Times that a part of the master was restarted after a failure."
        figures.counter("orchestra_restarts_total", restarts, actor.restarts, part=actor.name)
    if hub is not None:
        figures.gauge("orchestra_agents_connected", "Open agents' sessions.", hub.liveness.connected_count())
        try:
            await _add_counts(figures, objects)
            await _add_states(figures, hub.informers, objects.store.revision)
        except (StoreUnavailable, DeadlineExceeded):
            figures.gauge("orchestra_store_unavailable", "Set while the store does not answer.", 1)
    _add_webhooks(figures, objects)
    info.add_metrics(figures)
    if info.turns is not None:
        info.turns.add_metrics(figures)
    add_process_metrics(figures)
    return figures


def _add_webhooks(figures: Metrics, objects: ObjectStore) -> None:
    """This master's calls of admission webhooks."""
    for (kind, configuration, name), record in objects.webhooks.calls.records.items():
        sort = "admit" if kind is MUTATING_WEBHOOK_CONFIGURATION else "validating"
        labels = {"name": name, "configuration": configuration, "type": sort}
        for (operation, outcome), count in sorted(record.outcomes.items()):
            figures.counter(
                "apiserver_admission_webhook_request_total", "Calls of a webhook, by outcome.", count,
                **labels, operation=operation, outcome=outcome,
                rejected=str(outcome in ("denied", "failed")).lower(),
            )  # fmt: skip
        waited = "Time that writes have waited for a webhook."
        failing = "Whether its last call has failed."
        figures.counter("orchestra_webhook_seconds_total", waited, record.seconds, **labels)
        figures.gauge("orchestra_webhook_failing", failing, int(record.failure is not None), **labels)


async def _add_counts(figures: Metrics, objects: ObjectStore) -> None:
    for kind in objects.kinds.stored():
        prefix = kind.prefix.encode()
        stored = await objects.store.range(
            Range(prefix, prefix_end(prefix), count_only=True, serializable=True)
        )
        figures.gauge(
            "apiserver_storage_objects", "Objects stored, by kind.", stored.count, resource=kind.resource
        )


async def _add_states(figures: Metrics, informers: Informers, revision: int) -> None:
    """The states of pods, nodes and deployments, from the informers' caches."""

    async def cached(kind: "Kind[ObjectT]") -> "AsyncIterator[ObjectT]":
        informer = informers.of(kind)
        await informer.wait_revision(revision)
        if kind is not POD or len(informer) <= POD_SERIES_MAX:
            for obj in informer.iterate_sync():
                await yield_if_due(for_response=True)
                yield obj
        else:
            why = f"Set while there are more than {POD_SERIES_MAX} pods, which then have no series."
            figures.gauge("orchestra_pod_series_omitted", why, 1)

    async for pod in cached(POD):
        labels = {"namespace": pod.metadata.namespace, "pod": pod.metadata.name}
        for phase in PHASES:
            is_phase = int(pod.status.phase == phase)
            figures.gauge(
                "kube_pod_status_phase", "The pod's current phase.", is_phase, **labels, phase=phase
            )
        for container in pod.status.containerStatuses:
            figures.counter(
                "kube_pod_container_status_restarts_total",
                "Restarts of a container.",
                container.restartCount,
                **labels,
                container=container.name,
            )
    async for node in cached(NODE):
        for condition in node.status.conditions:
            labels = {"node": node.metadata.name, "condition": condition.type}
            for status in ("true", "false", "unknown"):
                is_status = int(condition.status.lower() == status)
                figures.gauge(
                    "kube_node_status_condition", "The node's condition.", is_status, **labels, status=status
                )
    async for deployment in cached(DEPLOYMENT):
        labels = {"namespace": deployment.metadata.namespace, "deployment": deployment.metadata.name}
        wanted = deployment.spec.replicas
        available = deployment.status.availableReplicas
        figures.gauge("kube_deployment_spec_replicas", "Replicas wanted.", wanted, **labels)
        figures.gauge("kube_deployment_status_replicas_available", "Replicas available.", available, **labels)
