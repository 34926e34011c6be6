"""The controllers, each with its number of workers, and what starts those that not every cluster needs."""

from functools import partial

from orchestra.aio.actor import Actor, Factory, Runnable
from orchestra.control.controllers.aggregation import availability
from orchestra.control.controllers.aggregation.local import LocalApisReconciler
from orchestra.control.controllers.auth.certificates import RootCaReconciler, SigningReconciler
from orchestra.control.controllers.auth.roles import RolesReconciler
from orchestra.control.controllers.auth.service_accounts import ServiceAccountsReconciler
from orchestra.control.controllers.auth.token_secrets import TokenSecretsReconciler
from orchestra.control.controllers.batch.cron_jobs import CronJobsReconciler
from orchestra.control.controllers.batch.job_cleanup import ExpiredJobsReconciler, StrayPodsReconciler
from orchestra.control.controllers.batch.jobs import JobsReconciler
from orchestra.control.controllers.custom_resources.definitions import (
    CleanupReconciler,
    DefinitionsReconciler,
)
from orchestra.control.controllers.framework.runner import Controller
from orchestra.control.controllers.garbage_collection.garbage_collector import GarbageCollector
from orchestra.control.controllers.garbage_collection.namespaces import NamespacesReconciler
from orchestra.control.controllers.garbage_collection.pod_garbage_collector import PodGarbageCollector
from orchestra.control.controllers.manager import ControllerGroup
from orchestra.control.controllers.network.cluster_ip_repair import ClusterIpsReconciler
from orchestra.control.controllers.network.dns_service import DnsServiceReconciler
from orchestra.control.controllers.network.endpoint_slices import EndpointSlicesReconciler
from orchestra.control.controllers.network.endpoints_mirroring import MirroringReconciler
from orchestra.control.controllers.network.kubernetes_service import KubernetesServiceReconciler
from orchestra.control.controllers.network.unenforced_policies import UnenforcedPoliciesReconciler
from orchestra.control.controllers.policy.admission_policy_status import PolicyStatusReconciler
from orchestra.control.controllers.policy.disruption import BudgetsReconciler
from orchestra.control.controllers.policy.flow_control import FlowControlReconciler
from orchestra.control.controllers.policy.resource_quotas import QuotasReconciler
from orchestra.control.controllers.start_order.gated_pods import GatedPods
from orchestra.control.controllers.storage.attributes_classes import AttributesClassesReconciler
from orchestra.control.controllers.storage.binder import BinderReconciler
from orchestra.control.controllers.storage.ephemeral_volumes import EphemeralVolumesReconciler
from orchestra.control.controllers.storage.storage_classes import StorageClassesReconciler
from orchestra.control.controllers.system_objects import SystemObjectsReconciler
from orchestra.control.controllers.workloads.daemon_sets import DaemonSetReconciler
from orchestra.control.controllers.workloads.deployments import DeploymentReconciler
from orchestra.control.controllers.workloads.replica_sets import ReplicasReconciler
from orchestra.control.controllers.workloads.stateful_sets import StatefulSetReconciler
from orchestra.features.ingress.control.ingress_class import IngressClassReconciler
from orchestra.features.load_balancers.reconciler import LoadBalancersReconciler
from orchestra.features.volume_copies.control import volume_copies
from orchestra.features.volume_copies.control.command_locks import CommandLocks
from orchestra.features.volume_copies.control.inputs import VolumeObserver
from orchestra.informers.change_detection import NO_PART
from orchestra.informers.first_use import FirstUse
from orchestra.objects.definition_status import is_migrating
from orchestra.objects.devices import BY_RESOURCE_CLAIM, index_keys
from orchestra.objects.kinds import (
    CLUSTER_TRUST_BUNDLE,
    CONFIG_MAP,
    CUSTOM_RESOURCE_DEFINITION,
    DEVICE_TAINT_RULE,
    HORIZONTAL_POD_AUTOSCALER,
    PERSISTENT_VOLUME,
    PERSISTENT_VOLUME_CLAIM,
    POD,
    POD_CERTIFICATE_REQUEST,
    REPLICA_SET,
    REPLICATION_CONTROLLER,
    RESOURCE_CLAIM,
    SERVICE,
    STORAGE_VERSION_MIGRATION,
    VOLUME_ATTACHMENT,
)
from orchestra.objects.network.published_ports import publishes_ports
from orchestra.objects.pods.trust_bundles import API_SERVER_SIGNER, mounts_api_server_bundle
from orchestra.objects.problems.missing_data import of_claim
from orchestra.objects.volumes import is_mirrored, node_of, snapshots
from orchestra.objects.volumes.csi import is_csi
from orchestra.objects.volumes.folder_records import RECORDS


def declare_controllers(
    group: ControllerGroup, run_commands: volume_copies.RunCommands | None = None
) -> VolumeObserver | None:
    """Adds all controllers to a group whose informers do not run yet.

    `run_commands` makes agents copy a volume's files. With it, the copying controller's observer is returned.
    """
    _permanent(group)
    _storage(group)
    observer = None if run_commands is None else _volume_copies(group, run_commands)
    _on_demand(group)
    return observer


def _permanent(group: ControllerGroup) -> None:
    context = group.context
    workers = context.settings.workers
    apis = group.apis
    garbage_collector = GarbageCollector(context, apis)
    # It is 0 except during a burst of pod changes, as in a large rollout.
    burst_cooldown_ns = context.bursts.cooldown_ns
    group.add(
        # A lost node needs two consecutive writes, for its condition and its taints, and hundreds of nodes
        # may be lost at once.
        Controller("node-lifecycle", group.nodes, 4 * workers),
        Controller("taint-eviction", group.nodes.evictions, workers),
        Controller(
            "endpointslice",
            EndpointSlicesReconciler(context, group.scale_to_zero_index, group.nodes.cut_off),
            workers,
        ),
        Controller("endpoints", MirroringReconciler(context), workers, burst_cooldown_ns),
        Controller("cluster-ip", ClusterIpsReconciler(context), workers),
        Controller("load-balancer", LoadBalancersReconciler(context), 2),
        Controller("daemonset", DaemonSetReconciler(context), workers),
        # Thousands of ReplicaSets may need new pods at once. Workers mostly wait for the store to commit
        # their writes, so more workers create more pods per second.
        Controller("replicaset", ReplicasReconciler(context, REPLICA_SET), 4 * workers, burst_cooldown_ns),
        Controller("replicationcontroller", ReplicasReconciler(context, REPLICATION_CONTROLLER), workers),
        Controller("statefulset", StatefulSetReconciler(context), workers),
        Controller("deployment", DeploymentReconciler(context), workers, burst_cooldown_ns),
        Controller("job", JobsReconciler(context), workers),
        Controller("job-stray-pods", StrayPodsReconciler(context), workers),
        Controller("ttl-after-finished", ExpiredJobsReconciler(context), 2),
        Controller("cronjob", CronJobsReconciler(context), workers),
        Controller("garbage-collector", garbage_collector, workers),
        Controller("crd-naming", DefinitionsReconciler(context), workers),
        Controller("crd-finalizer", CleanupReconciler(context, garbage_collector.has_work_for), workers),
        Controller("pod-garbage-collector", PodGarbageCollector(context), workers),
        Controller("persistentvolume", BinderReconciler(context), workers),
        Controller("ephemeral-volume", EphemeralVolumesReconciler(context), 2),
        Controller("attributes-class", AttributesClassesReconciler(context), 1),
        Controller("disruption", BudgetsReconciler(context), 2),
        Controller("resourcequota", QuotasReconciler(context), 2),
        Controller("validatingadmissionpolicy-status", PolicyStatusReconciler(context), 1),
        Controller("network-policy", UnenforcedPoliciesReconciler(context), 1),
        Controller("namespace", NamespacesReconciler(context, apis), 2),
        Controller(
            "apiservice",
            availability.AvailabilityReconciler(context, apis, group.scale_to_zero_index),
            availability.WORKERS,
        ),
    )
    if context.settings.default_objects:
        group.add(
            Controller("storageclass", StorageClassesReconciler(context), 1),
            Controller("ingressclass", IngressClassReconciler(context), 1),
            Controller("system-objects", SystemObjectsReconciler(context), 1),
            Controller("flow-control", FlowControlReconciler(context), 1),
            Controller("clusterrole", RolesReconciler(context), 1),
            Controller("serviceaccount", ServiceAccountsReconciler(context), 2),
            Controller("local-apiservice", LocalApisReconciler(context), 1),
        )
    if (authority := group.authority) is not None:
        group.add(
            Controller("certificate-signer", SigningReconciler(context, authority), 2),
            Controller("root-ca-publisher", RootCaReconciler(context, authority), 2),
            Controller("serviceaccount-token", TokenSecretsReconciler(context, authority), 2),
        )
    if group.api_endpoints is not None:
        group.add(
            # "api-service" maintains the Service `kubernetes`, and is unrelated to APIService objects.
            Controller("api-service", KubernetesServiceReconciler(context, group.api_endpoints), 1),
            Controller("dns-service", DnsServiceReconciler(context), 1),
        )


def _storage(group: ControllerGroup) -> None:
    context = group.context
    workers = context.settings.workers
    first_use = partial(FirstUse, context.informers)
    # An attachment can outlive its PersistentVolume, and must still be detached.
    csi_volumes = first_use().of(PERSISTENT_VOLUME, is_csi).of(VOLUME_ATTACHMENT)

    @group.on_demand("attachdetach", csi_volumes)
    def attach_detach() -> Factory[Actor]:
        from orchestra.control.controllers.attachments.reconciler import AttachDetachReconciler

        return lambda: Controller("attachdetach", AttachDetachReconciler(context), workers)

    @group.on_demand("attached-volumes", csi_volumes)
    def attached_volumes() -> Factory[Actor]:
        from orchestra.control.controllers.attachments.node_status import AttachedVolumesReconciler

        return lambda: Controller("attached-volumes", AttachedVolumesReconciler(context), workers)

    @group.on_demand("volume-mirrors", first_use().of(PERSISTENT_VOLUME, is_mirrored))
    def volume_mirrors() -> Factory[Actor]:
        from orchestra.features.drbd.control.reconciler import MirrorsReconciler

        return lambda: Controller("volume-mirrors", MirrorsReconciler(context, group.why_unplaced), workers)

    data_on_nodes = (
        first_use()
        .of(PERSISTENT_VOLUME, node_of)
        .of(PERSISTENT_VOLUME_CLAIM, of_claim)
        .of(CONFIG_MAP, lambda each: each.metadata.name == RECORDS)
    )

    @group.on_demand("missing-data", data_on_nodes)
    def missing_data() -> Factory[Actor]:
        from orchestra.control.controllers.storage.missing_data import MissingDataReconciler

        return lambda: Controller(
            "missing-data", MissingDataReconciler(context, group.good_backups, group.why_unplaced), 1
        )


def _volume_copies(group: ControllerGroup, run_commands: volume_copies.RunCommands) -> VolumeObserver:
    context = group.context
    locks = CommandLocks(run_commands)
    copies = volume_copies.VolumeCopiesReconciler(context, locks.run, group.why_unplaced)
    group.add(Controller("volume-copies", copies, volume_copies.WORKERS))
    snapshots_or_clones = (
        FirstUse(context.informers)
        .of_group(snapshots.GROUP)
        .of(PERSISTENT_VOLUME_CLAIM, snapshots.awaits_copy)
        .of(PERSISTENT_VOLUME, snapshots.source_of)
    )

    @group.on_demand("volume-snapshots", snapshots_or_clones)
    def volume_snapshots() -> Factory[Runnable]:
        from orchestra.features.volume_copies.control.snapshots.controllers import run

        return lambda: partial(run, context, locks.run)

    return copies.observer


def _on_demand(group: ControllerGroup) -> None:
    context = group.context
    first_use = partial(FirstUse, context.informers)
    pods = context.informers.of(POD)

    @group.on_demand("horizontal-pod-autoscaler", first_use().of(HORIZONTAL_POD_AUTOSCALER))
    def autoscalers() -> Factory[Actor]:
        from orchestra.control.controllers.autoscaling.reconciler import AutoscalersReconciler

        return lambda: AutoscalersReconciler(context, group.apis)

    @group.on_demand("sleep", group.scale_to_zero_index.has_workloads)
    def scale_to_zero() -> Factory[Runnable]:
        from orchestra.features.scale_to_zero.controller import run

        return lambda: partial(run, context, group.scale_to_zero_index, group.service_use)

    @group.on_demand("published-ports", first_use().of(SERVICE, publishes_ports))
    def published_ports() -> Factory[Actor]:
        from orchestra.features.published_ports.control.reconciler import PublishedPortsReconciler

        return lambda: Controller(
            "published-ports", PublishedPortsReconciler(context, group.published_ports), 2
        )

    @group.on_demand("pod-certificate-cleaner", first_use().of(POD_CERTIFICATE_REQUEST))
    def pod_certificate_cleaner() -> Factory[Actor]:
        from orchestra.control.controllers.auth.pod_certificate_requests import RequestCleaner

        return lambda: Controller("pod-certificate-cleaner", RequestCleaner(context), 2)

    if (authority := group.authority) is not None:
        wants_bundle = (
            first_use()
            .of(POD, mounts_api_server_bundle, NO_PART)
            .of(CLUSTER_TRUST_BUNDLE, lambda bundle: bundle.spec.signerName == API_SERVER_SIGNER)
        )

        @group.on_demand("serving-bundle", wants_bundle)
        def serving_bundle() -> Factory[Actor]:
            from orchestra.control.controllers.auth.serving_bundle import ServingBundleReconciler

            return lambda: Controller("serving-bundle", ServingBundleReconciler(context, authority), 1)

    migrations = first_use().of(STORAGE_VERSION_MIGRATION).of(CUSTOM_RESOURCE_DEFINITION, is_migrating)

    @group.on_demand("storage-version-migrator", migrations)
    def storage_version_migrator() -> Factory[Actor]:
        from orchestra.control.controllers.storage_migration.reconciler import MigrationsReconciler

        return lambda: Controller("storage-version-migrator", MigrationsReconciler(context), 2)

    gated = GatedPods(pods)

    @group.on_demand("start-order", gated.first_seen)
    def start_order() -> Factory[Actor]:
        from orchestra.control.controllers.start_order.reconciler import StartOrderReconciler

        return lambda: Controller("start-order", StartOrderReconciler(context, gated.names), 4)

    # Adding the index to a filled cache would block the event loop, so it exists from the start.
    pods.add_index(BY_RESOURCE_CLAIM, index_keys, sparse=True)
    claims = first_use().of(POD, lambda pod: pod.spec.resourceClaims, NO_PART).of(RESOURCE_CLAIM)

    @group.on_demand("resource-claim", claims)
    def resource_claims() -> Factory[Actor]:
        from orchestra.control.controllers.devices.claims import ClaimsReconciler

        return lambda: Controller("resource-claim", ClaimsReconciler(context), 4)

    @group.on_demand("device-taint-eviction", first_use().of(RESOURCE_CLAIM).of(DEVICE_TAINT_RULE))
    def device_taints() -> Factory[Actor]:
        from orchestra.control.controllers.devices.taint_eviction import TaintEvictionReconciler

        return lambda: Controller("device-taint-eviction", TaintEvictionReconciler(context), 4)
