"""Creates and starts all controllers, like kube-controller-manager's main function.

A *master* is a control plane server, and an *agent* is a node's daemon, like the kubelet. Each master creates
a `ControllerGroup`, in `orchestra.master.control_plane`, but only the elected leader starts it. To add a
controller, write a reconciler and add a `Controller(name, reconciler, number of workers)` to the list below.
"""

from collections.abc import Callable

from orchestra.aio.loading import import_in_thread
from orchestra.aio.supervisor import Supervisor
from orchestra.aio.workqueue import WorkQueue
from orchestra.base.clock import Clock
from orchestra.control.controllers.aggregation import availability
from orchestra.control.controllers.aggregation.apis import AggregatedApis
from orchestra.control.controllers.aggregation.local import LocalApisReconciler
from orchestra.control.controllers.attachments.loader import AttachDetachLoader
from orchestra.control.controllers.auth.certificates import Authority, RootCaReconciler, SigningReconciler
from orchestra.control.controllers.auth.roles import RolesReconciler
from orchestra.control.controllers.auth.service_accounts import ServiceAccountsReconciler
from orchestra.control.controllers.auth.token_secrets import TokenSecretsReconciler
from orchestra.control.controllers.autoscaling.loader import AutoscalingLoader
from orchestra.control.controllers.batch.cron_jobs import CronJobsReconciler
from orchestra.control.controllers.batch.job_cleanup import ExpiredJobsReconciler, StrayPodsReconciler
from orchestra.control.controllers.batch.jobs import JobsReconciler
from orchestra.control.controllers.custom_resources.definitions import (
    CleanupReconciler,
    DefinitionsReconciler,
)
from orchestra.control.controllers.devices.loader import DevicesLoader
from orchestra.control.controllers.framework.contract import ControllerContext
from orchestra.control.controllers.framework.liveness import Liveness
from orchestra.control.controllers.framework.pod_loads import PodLoads
from orchestra.control.controllers.framework.runner import AnyController, Controller
from orchestra.control.controllers.framework.settings import ControllerSettings
from orchestra.control.controllers.garbage_collection.garbage_collector import GarbageCollector
from orchestra.control.controllers.garbage_collection.namespaces import NamespacesReconciler
from orchestra.control.controllers.garbage_collection.pod_garbage_collector import PodGarbageCollector
from orchestra.control.controllers.network.cluster_ip_repair import ClusterIpsReconciler
from orchestra.control.controllers.network.dns_service import DnsServiceReconciler
from orchestra.control.controllers.network.endpoint_slices import EndpointSlicesReconciler
from orchestra.control.controllers.network.endpoints_mirroring import MirroringReconciler
from orchestra.control.controllers.network.ingress_class import IngressClassReconciler
from orchestra.control.controllers.network.kubernetes_service import ApiEndpoints, KubernetesServiceReconciler
from orchestra.control.controllers.network.load_balancers import LoadBalancersReconciler
from orchestra.control.controllers.network.sleeping_workloads import ScaleToZeroIndex
from orchestra.control.controllers.network.unenforced_policies import UnenforcedPoliciesReconciler
from orchestra.control.controllers.node.lifecycle import NodeLifecycleReconciler
from orchestra.control.controllers.policy.admission_policy_status import PolicyStatusReconciler
from orchestra.control.controllers.policy.disruption import BudgetsReconciler
from orchestra.control.controllers.policy.flow_control import FlowControlReconciler
from orchestra.control.controllers.policy.resource_quotas import QuotasReconciler
from orchestra.control.controllers.published_ports.loader import PublishedPortsLoader
from orchestra.control.controllers.scale_to_zero.service_use import ServiceUse
from orchestra.control.controllers.start_order.loader import StartOrderLoader
from orchestra.control.controllers.storage import volume_copies
from orchestra.control.controllers.storage.attributes_classes import AttributesClassesReconciler
from orchestra.control.controllers.storage.binder import BinderReconciler
from orchestra.control.controllers.storage.command_locks import CommandLocks
from orchestra.control.controllers.storage.ephemeral_volumes import EphemeralVolumesReconciler
from orchestra.control.controllers.storage.mirrors.loader import MirrorsLoader
from orchestra.control.controllers.storage.snapshots.loader import SnapshotsLoader
from orchestra.control.controllers.storage.storage_classes import StorageClassesReconciler
from orchestra.control.controllers.storage.volume_copy_inputs import WhyUnplaced
from orchestra.control.controllers.system_objects import SystemObjectsReconciler
from orchestra.control.controllers.workloads.daemon_sets import DaemonSetReconciler
from orchestra.control.controllers.workloads.deployments import DeploymentReconciler
from orchestra.control.controllers.workloads.replica_sets import ReplicasReconciler
from orchestra.control.controllers.workloads.stateful_sets import StatefulSetReconciler
from orchestra.objects.kinds import REPLICA_SET, REPLICATION_CONTROLLER
from orchestra.store.events import Recorder
from orchestra.store.informer import Informers
from orchestra.store.objects import ObjectStore


class ControllerGroup:
    """All controllers. Each runs as its own supervised task, so a crash of one does not stop the others.

    The caller runs the informers and the event recorders.

    Args:
        objects: the store to which the controllers write.
        informers: the caches from which the controllers read.
        liveness: which nodes' agents are connected.
        recorder: returns the event recorder for a component's name, such as `deployment-controller`.
        clock: the source of wall and monotonic time.
        settings: None for the defaults.
        api_endpoints: provides the masters' addresses for the `kubernetes` Service.
        authority: the cluster's certificate authority.
        run_commands: makes agents copy a volume's files. Orchestra can move local volumes between nodes.
        why_unplaced: checks whether pods could follow their volume to another node. It is called as
            `(pods, node, pods already there)`, and returns why they do not fit, or "" if they do.

    If `api_endpoints`, `authority` or `run_commands` is None, the controllers that need it are left out.
    """

    def __init__(
        self,
        objects: ObjectStore,
        informers: Informers,
        liveness: Liveness,
        recorder: Callable[[str], Recorder],
        clock: Clock,
        settings: ControllerSettings | None = None,
        api_endpoints: ApiEndpoints | None = None,
        authority: Authority | None = None,
        run_commands: volume_copies.RunCommands | None = None,
        why_unplaced: WhyUnplaced = lambda pods, node, present: "",
    ) -> None:
        settings = settings or ControllerSettings()
        # `PodLoads` holds pods' CPU and memory usage, which the agents report for HorizontalPodAutoscalers.
        self.context = context = ControllerContext(
            objects, informers, liveness, recorder, clock, settings, PodLoads(clock)
        )
        workers = settings.workers
        self.nodes = NodeLifecycleReconciler(context)
        # Tracks the kinds that extension API servers (APIServices) serve, and caches their objects' metadata.
        self._apis = apis = AggregatedApis(context)
        garbage_collector = GarbageCollector(context, apis)
        # Imports and starts the HorizontalPodAutoscaler controller once the first such object exists.
        self.autoscaling = AutoscalingLoader(context, apis)
        # Likewise for pods that wait for other workloads, and for Services that publish ports on all nodes.
        self.published_ports = PublishedPortsLoader(context)
        self._start_order = StartOrderLoader(context)
        # Likewise for CSI volumes.
        self.attach_detach = AttachDetachLoader(context)
        # Likewise for ResourceClaims.
        self._devices = DevicesLoader(context)
        # For scale to zero: the workloads that may be scaled to zero replicas while their Services are
        # unused, and the agents' reports about the use of those Services.
        self.scale_to_zero_index = ScaleToZeroIndex(
            informers, WorkQueue(retry_limit_ms=1000, rng=objects.rng)
        )
        self.service_use = ServiceUse(self.scale_to_zero_index)
        # The minimum time between two reconciles of one object, as a function that a `Controller` can call.
        # It returns 0 except during a burst of pod changes, as in a large rollout.
        burst_cooldown_ns = context.bursts.cooldown_ns
        self.controllers: tuple[AnyController, ...] = (
            # A lost node (one whose agent has disconnected) needs two consecutive writes, for its condition
            # and its taints, and hundreds of nodes may be lost at once.
            Controller("node-lifecycle", self.nodes, 4 * workers),
            # `evictions` is the reconciler that deletes the pods of tainted nodes.
            Controller("taint-eviction", self.nodes.evictions, workers),
            # When many nodes are lost at once, `cut_off` has their names. This controller then treats their
            # pods as not ready, without waiting for each pod's status to be updated.
            Controller(
                "endpointslice",
                EndpointSlicesReconciler(context, self.scale_to_zero_index, self.nodes.cut_off),
                workers,
            ),
            # Keeps each Service's Endpoints object and its EndpointSlices in sync.
            Controller("endpoints", MirroringReconciler(context), workers, burst_cooldown_ns),
            # Repairs inconsistencies between Services and their IPAddress objects.
            Controller("cluster-ip", ClusterIpsReconciler(context), workers),
            # Assigns addresses from a configured pool to Services of type LoadBalancer.
            Controller("load-balancer", LoadBalancersReconciler(context), 2),
            Controller("daemonset", DaemonSetReconciler(context), workers),
            # Thousands of ReplicaSets may need new pods at once. Workers mostly wait for the store to commit
            # their writes, so more workers create more pods per second.
            Controller(
                "replicaset", ReplicasReconciler(context, REPLICA_SET), 4 * workers, burst_cooldown_ns
            ),
            Controller("replicationcontroller", ReplicasReconciler(context, REPLICATION_CONTROLLER), workers),
            Controller("statefulset", StatefulSetReconciler(context), workers),
            Controller("deployment", DeploymentReconciler(context), workers, burst_cooldown_ns),
            Controller("job", JobsReconciler(context), workers),
            # Removes the Job tracking finalizer from pods whose Job is gone, finished or no longer the owner.
            Controller("job-stray-pods", StrayPodsReconciler(context), workers),
            Controller("ttl-after-finished", ExpiredJobsReconciler(context), 2),
            Controller("cronjob", CronJobsReconciler(context), workers),
            Controller("garbage-collector", garbage_collector, workers),
            Controller("crd-naming", DefinitionsReconciler(context), workers),
            # Finalizes deleted CRDs. `has_work_for(kind)` is true while the garbage collector may still have
            # to delete or orphan the dependents of objects of that kind.
            Controller("crd-finalizer", CleanupReconciler(context, garbage_collector.has_work_for), workers),
            Controller("pod-garbage-collector", PodGarbageCollector(context), workers),
            Controller("persistentvolume", BinderReconciler(context), workers),
            Controller("ephemeral-volume", EphemeralVolumesReconciler(context), 2),
            Controller("attributes-class", AttributesClassesReconciler(context), 1),
            Controller("disruption", BudgetsReconciler(context), 2),
            Controller("resourcequota", QuotasReconciler(context), 2),
            Controller("validatingadmissionpolicy-status", PolicyStatusReconciler(context), 1),
            # Records warnings about NetworkPolicies that select a pod whose node cannot enforce them.
            Controller("network-policy", UnenforcedPoliciesReconciler(context), 1),
            Controller("namespace", NamespacesReconciler(context, apis), 2),
            Controller(
                "apiservice",
                availability.AvailabilityReconciler(context, apis, self.scale_to_zero_index),
                availability.WORKERS,
            ),
        )
        # Whether to maintain the built-in objects, such as the default roles and the default StorageClass.
        if settings.default_objects:
            self.controllers += (
                Controller("storageclass", StorageClassesReconciler(context), 1),
                Controller("ingressclass", IngressClassReconciler(context), 1),
                # Creates the system PriorityClasses, and the namespaces kube-node-lease and kube-public.
                Controller("system-objects", SystemObjectsReconciler(context), 1),
                # Maintains the default objects of API Priority and Fairness.
                Controller("flow-control", FlowControlReconciler(context), 1),
                Controller("clusterrole", RolesReconciler(context), 1),
                Controller("serviceaccount", ServiceAccountsReconciler(context), 2),
                # Maintains the APIServices of the API groups that the masters serve themselves.
                Controller("local-apiservice", LocalApisReconciler(context), 1),
            )
        if authority is not None:
            self.controllers += (
                Controller("certificate-signer", SigningReconciler(context, authority), 2),
                Controller("root-ca-publisher", RootCaReconciler(context, authority), 2),
                Controller("serviceaccount-token", TokenSecretsReconciler(context, authority), 2),
            )
        if api_endpoints is not None:
            self.controllers += (
                # "api-service" maintains the Service `kubernetes`, and is unrelated to APIService objects.
                Controller("api-service", KubernetesServiceReconciler(context, api_endpoints), 1),
                # Creates the Service kube-dns, whose queries the agents answer.
                Controller("dns-service", DnsServiceReconciler(context), 1),
            )
        self._mirrors = MirrorsLoader(context, why_unplaced)
        self._snapshots: SnapshotsLoader | None = None
        if run_commands is not None:
            locks = CommandLocks(run_commands)
            self._snapshots = SnapshotsLoader(context, locks.run)
            copies = volume_copies.VolumeCopiesReconciler(context, locks.run, why_unplaced)
            self.controllers += (Controller("volume-copies", copies, volume_copies.WORKERS),)

    def start(self, supervisor: Supervisor) -> None:
        """Starts every controller under the supervisor, which restarts those that crash."""
        supervisor.start("aggregated-apis", self._apis.run)
        supervisor.start("autoscaling", self.autoscaling.run)
        supervisor.start("published-ports", self.published_ports.run)
        supervisor.start("attach-detach", self.attach_detach.run)
        supervisor.start("volume-mirrors", self._mirrors.run)
        if self._snapshots is not None:
            supervisor.start("volume-snapshots", self._snapshots.run)
        supervisor.start("start-order", self._start_order.run)
        supervisor.start("resource-claims", self._devices.run_claims)
        supervisor.start("device-taints", self._devices.run_taint_eviction)
        # "sleep" is the task name of the controller that scales idle workloads to zero replicas.
        supervisor.start("sleep", self._run_scale_to_zero)
        for controller in self.controllers:
            supervisor.start(f"controller/{controller.name}", controller.run, mailbox=controller.queue)

    async def _run_scale_to_zero(self) -> None:
        """Waits for the first workload that may scale to zero, then loads and runs its controller."""
        await self.scale_to_zero_index.has_workloads.wait()
        controller = await import_in_thread("orchestra.control.controllers.scale_to_zero.controller")
        await controller.run(self.context, self.scale_to_zero_index, self.service_use)
