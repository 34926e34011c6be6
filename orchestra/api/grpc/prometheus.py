"""Collects a master's Prometheus metrics for each scrape.

Every master reports its gRPC calls, its store and its admission webhooks. The leading master also reports the
cluster's objects and the connected node agents. A metric has the same name as in kube-state-metrics, etcd,
kube-apiserver or gRPC's libraries if it has the same meaning.
"""

from collections.abc import AsyncIterator
from typing import Final

from orchestra.aio.prometheus import Metrics, add_build_info
from orchestra.aio.rpc.server import RpcServer
from orchestra.aio.time_slicing import yield_if_due
from orchestra.api.grpc.cluster_info import MasterInfo
from orchestra.apiserver import ObjectStore
from orchestra.base.errors import DeadlineExceeded
from orchestra.control.agents.hub import AgentHub
from orchestra.informers import Informers
from orchestra.objects.aggregation import available_condition, is_aggregated
from orchestra.objects.kinds import (
    API_SERVICE,
    DEPLOYMENT,
    MUTATING_WEBHOOK_CONFIGURATION,
    NODE,
    PERSISTENT_VOLUME,
    POD,
    Kind,
    ObjectT,
)
from orchestra.objects.pods.phases import PHASES
from orchestra.objects.volumes import is_marked_for_erasure, is_mirrored
from orchestra.pb import storage
from orchestra.store.kv.contract import StoreUnavailable
from orchestra.store.mvcc.keyindex import prefix_end
from orchestra.store.mvcc.model import Range

# Above this many pods, the per-pod time series are omitted. Each pod has about six, so a scrape of 150,000
# pods would be 100 MB.
POD_SERIES_MAX: Final = 10_000


async def master_metrics(
    objects: ObjectStore, server: RpcServer, info: MasterInfo, hub: AgentHub | None, relayed_sessions: int = 0
) -> Metrics:
    """Returns the metrics for one scrape.

    `hub` is None unless this master leads. `relayed_sessions` is the number of sessions that this master
    relays to the leader.
    """
    metrics = Metrics()
    for (service, method, code), count in sorted(server.handled.items()):
        metrics.counter(
            "grpc_server_handled_total", "Completed gRPC calls, by status code.", count,
            grpc_service=service, grpc_method=method, grpc_code=code,
        )  # fmt: skip
    metrics.gauge("orchestra_streams", "Open streaming gRPC calls.", server.streams)
    metrics.counter(
        "orchestra_connections_accepted_total", "Connections that the API port has accepted.", server.accepted
    )
    metrics.gauge(
        "orchestra_agents_held", "Agents' sessions that this master relays to the leader.", relayed_sessions
    )
    metrics.gauge("etcd_server_is_leader", "1 if this master is the leader, else 0.", int(hub is not None))
    metrics.gauge(
        "orchestra_store_revision", "The newest revision in this master's store.", objects.store.revision
    )
    metrics.counter(
        "orchestra_store_disk_bytes_total",
        "Bytes that the store has written to disk.",
        info.disk_bytes_written(),
    )
    for actor in info.actors():
        # Deeper actors come and go with the cluster's objects, and their names repeat.
        if actor.ancestors in ((), ("control-plane",)):
            restarts_help = "Restarts of a background task of the master after a failure."
            metrics.counter("orchestra_restarts_total", restarts_help, actor.restarts, part=actor.name)
    if hub is not None:
        metrics.gauge("orchestra_agents_connected", "Connected agents.", hub.liveness.connected_count())
        _add_controllers(metrics, hub.informers)
        try:
            await _add_object_counts(metrics, objects)
            await _add_object_states(metrics, hub.informers, objects.store.revision)
        except (StoreUnavailable, DeadlineExceeded):
            metrics.gauge("orchestra_store_unavailable", "1 while the store does not answer.", 1)
    _add_webhooks(metrics, objects)
    info.add_metrics(metrics)
    if info.loop_monitor is not None:
        info.loop_monitor.add_metrics(metrics)
    metrics.add_process_metrics()
    add_build_info(metrics)
    return metrics


def _add_controllers(metrics: Metrics, informers: Informers) -> None:
    """Adds the work queues of kube-apiserver's controllers, and the availability of APIServices."""
    # Imported here, because only the leader has loaded the controllers.
    from orchestra.control.controllers.framework.queue_metrics import add_queue_metrics

    add_queue_metrics(metrics, of_api_server=True)
    for api in informers.of(API_SERVICE).list():
        condition = available_condition(api)
        if is_aggregated(api) and condition is not None:
            metrics.gauge(
                "aggregator_unavailable_apiservice", "Whether the server of an APIService is unavailable.",
                int(condition.status != "True"), name=api.metadata.name,
            )  # fmt: skip


def _add_webhooks(metrics: Metrics, objects: ObjectStore) -> None:
    """Adds the metrics of this master's calls to admission webhooks."""
    for (kind, configuration, name), record in objects.webhooks.calls.records.items():
        webhook_type = "admit" if kind is MUTATING_WEBHOOK_CONFIGURATION else "validating"
        labels = {"name": name, "configuration": configuration, "type": webhook_type}
        for (operation, outcome), count in sorted(record.outcomes.items()):
            metrics.counter(
                "apiserver_admission_webhook_request_total", "Calls of a webhook, by outcome.", count,
                **labels, operation=operation, outcome=outcome,
                rejected=str(outcome in ("denied", "failed")).lower(),
            )  # fmt: skip
        seconds_help = "Time that writes have waited for a webhook."
        failing_help = "Whether the last call of a webhook has failed."
        metrics.counter("orchestra_webhook_seconds_total", seconds_help, record.seconds, **labels)
        metrics.gauge("orchestra_webhook_failing", failing_help, int(record.failure is not None), **labels)


async def _add_object_counts(metrics: Metrics, objects: ObjectStore) -> None:
    for kind in objects.kinds.stored():
        prefix = kind.prefix.encode()
        stored = await objects.store.range(
            Range(prefix, prefix_end(prefix), count_only=True, serializable=True)
        )
        metrics.gauge(
            "apiserver_storage_objects", "Objects stored, by kind.", stored.count, resource=kind.resource
        )


async def _add_object_states(metrics: Metrics, informers: Informers, revision: int) -> None:
    """Adds the states of pods, nodes, Deployments and mirrored volumes, as of `revision` or later."""

    async def cached(kind: "Kind[ObjectT]") -> "AsyncIterator[ObjectT]":
        informer = informers.of(kind)
        await informer.wait_revision(revision)
        if kind is not POD or len(informer) <= POD_SERIES_MAX:
            # With `for_response`, this work does not have to wait for the controllers' work.
            for obj in informer.iterate_sync():
                await yield_if_due(for_response=True)
                yield obj
        else:
            help_text = f"1 while the metrics of pods are omitted: above {POD_SERIES_MAX} pods."
            metrics.gauge("orchestra_pod_series_omitted", help_text, 1)

    async for pod in cached(POD):
        labels = {"namespace": pod.metadata.namespace, "pod": pod.metadata.name}
        for phase in PHASES:
            is_phase = int(pod.status.phase == phase)
            metrics.gauge(
                "kube_pod_status_phase", "1 if the pod is in this phase.", is_phase, **labels, phase=phase
            )
        for container in pod.status.containerStatuses:
            metrics.counter(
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
                metrics.gauge(
                    "kube_node_status_condition",
                    "1 if the condition has this status.",
                    is_status,
                    **labels,
                    status=status,
                )
    async for deployment in cached(DEPLOYMENT):
        labels = {"namespace": deployment.metadata.namespace, "deployment": deployment.metadata.name}
        wanted = deployment.spec.replicas
        available = deployment.status.availableReplicas
        metrics.gauge("kube_deployment_spec_replicas", "Desired replicas.", wanted, **labels)
        metrics.gauge("kube_deployment_status_replicas_available", "Replicas available.", available, **labels)
    async for volume in cached(PERSISTENT_VOLUME):
        if is_mirrored(volume) and not is_marked_for_erasure(volume):
            _add_mirrored_volume(metrics, volume)


def _add_mirrored_volume(metrics: Metrics, volume: "storage.PersistentVolume") -> None:
    from orchestra.objects.volumes.drbd import why_not_redundant
    from orchestra.objects.volumes.drbd_readiness import record_of

    claim = volume.spec.claimRef
    labels = {
        "namespace": claim.namespace,
        "persistentvolumeclaim": claim.name,
        "persistentvolume": volume.metadata.name,
    }
    why = why_not_redundant(volume)
    metrics.gauge(
        "orchestra_volume_redundant",
        "1 if a mirrored volume would survive the loss of its node right now.",
        int(not why),
        **labels,
    )
    if why:
        metrics.gauge(
            "orchestra_volume_degraded_info",
            "1 while a mirrored volume is not redundant, with the reason.",
            1,
            **labels,
            reason=why,
        )
    if verified_at := record_of(volume).verified_at:
        metrics.gauge(
            "orchestra_volume_verified_timestamp_seconds",
            "When the two copies of a mirrored volume were last compared.",
            verified_at,
            **labels,
        )
