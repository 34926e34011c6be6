"""The table of modules that have moved since a release. The import hook in this package reads it."""

# Old path: today's path. A package takes its modules along, unless a longer row names them.
MOVED = {
    "orchestra.access": "orchestra.security.access",
    "orchestra.aio.slices": "orchestra.aio.time_slicing",
    "orchestra.aio.turn_watch": "orchestra.aio.loop_monitor",
    "orchestra.aio.turns": "orchestra.aio.long_work",
    "orchestra.apiserver": "orchestra.api.grpc",
    "orchestra.apiserver.agents": "orchestra.control.agents",
    "orchestra.apiserver.agents.service": "orchestra.api.grpc.agent_service",
    "orchestra.apiserver.forwarding": "orchestra.api.requests.forwarding",
    "orchestra.apiserver.metrics": "orchestra.api.requests.usage",
    "orchestra.apiserver.pod_streams": "orchestra.api.requests.pod_streams",
    "orchestra.auth": "orchestra.security.auth",
    "orchestra.backups": "orchestra.master.backups",
    "orchestra.base.descriptors": "orchestra.base.system.open_files_limit",
    "orchestra.base.exiting": "orchestra.base.startup.garbage_collection",
    "orchestra.base.files": "orchestra.base.system.files",
    "orchestra.base.haproxy": "orchestra.base.system.haproxy",
    "orchestra.base.lazy_protobuf": "orchestra.base.startup.lazy_protobuf",
    "orchestra.base.live": "orchestra.base.live_settings",
    "orchestra.base.local_sockets": "orchestra.base.system.local_sockets",
    "orchestra.base.pace": "orchestra.base.token_bucket",
    "orchestra.base.pauses": "orchestra.base.offloading",
    "orchestra.base.pod_account": "orchestra.base.service_account_files",
    "orchestra.base.room": "orchestra.base.system.disk_space",
    "orchestra.base.rootless": "orchestra.base.system.rootless",
    "orchestra.base.systems": "orchestra.base.system.portability",
    "orchestra.base.windows_console": "orchestra.base.system.windows_console",
    "orchestra.building": "orchestra.images.building",
    "orchestra.cli.agent": "orchestra.cli.daemons.agent",
    "orchestra.cli.archives": "orchestra.cli.pods.archives",
    "orchestra.cli.arguments": "orchestra.cli.resources.arguments",
    "orchestra.cli.attaching": "orchestra.cli.verbs.attaching",
    "orchestra.cli.backup_flags": "orchestra.cli.daemons.backup_flags",
    "orchestra.cli.building_flags": "orchestra.cli.images.building_flags",
    "orchestra.cli.changes": "orchestra.cli.resources.changes",
    "orchestra.cli.cluster_checks": "orchestra.cli.verbs.cluster_checks",
    "orchestra.cli.config_sources": "orchestra.cli.resources.config_sources",
    "orchestra.cli.draining": "orchestra.client.waiting.draining",
    "orchestra.cli.etcd_flags": "orchestra.cli.daemons.etcd_flags",
    "orchestra.cli.files": "orchestra.cli.resources.files",
    "orchestra.cli.finding": "orchestra.cli.resources.finding",
    "orchestra.cli.flag_file": "orchestra.hosts.services.flag_file",
    "orchestra.cli.flag_sources": "orchestra.cli.daemons.flag_sources",
    "orchestra.cli.fleet_commands": "orchestra.cli.verbs.fleet_commands",
    "orchestra.cli.fleets": "orchestra.cli.verbs.fleets",
    "orchestra.cli.generated": "orchestra.cli.resources.generated",
    "orchestra.cli.jobs": "orchestra.client.waiting.jobs",
    "orchestra.cli.local_addresses": "orchestra.hosts.local.addresses",
    "orchestra.cli.local_cluster": "orchestra.hosts.local.cluster",
    "orchestra.cli.local_process": "orchestra.hosts.local.process",
    "orchestra.cli.maintenance_flags": "orchestra.cli.daemons.maintenance_flags",
    "orchestra.cli.master": "orchestra.cli.daemons.master",
    "orchestra.cli.master_flags": "orchestra.cli.daemons.master_flags",
    "orchestra.cli.masters_images": "orchestra.cli.images.masters_images",
    "orchestra.cli.network_flags": "orchestra.cli.daemons.network_flags",
    "orchestra.cli.overrides": "orchestra.cli.verbs.overrides",
    "orchestra.cli.pod_arguments": "orchestra.cli.pods.pod_arguments",
    "orchestra.cli.printing.jsonpath": "orchestra.objects.syntax.jsonpath",
    "orchestra.cli.processes": "orchestra.aio.lifetime",
    "orchestra.cli.pulls": "orchestra.client.waiting.pulls",
    "orchestra.cli.raw": "orchestra.cli.verbs.raw",
    "orchestra.cli.readiness": "orchestra.hosts.local.readiness",
    "orchestra.cli.reloading": "orchestra.cli.daemons.reloading",
    "orchestra.cli.replacements": "orchestra.client.waiting.replacements",
    "orchestra.cli.revisions": "orchestra.client.revisions",
    "orchestra.cli.security_flags": "orchestra.cli.daemons.security_flags",
    "orchestra.cli.service_addresses": "orchestra.cli.verbs.service_addresses",
    "orchestra.cli.setting": "orchestra.cli.resources.setting",
    "orchestra.cli.shipping": "orchestra.cli.images.shipping",
    "orchestra.cli.static_pods": "orchestra.hosts.static_pods",
    "orchestra.cli.stored_backups": "orchestra.cli.verbs.stored_backups",
    "orchestra.cli.terminal": "orchestra.cli.pods.terminal",
    "orchestra.cli.unready": "orchestra.client.waiting.unready",
    "orchestra.cli.up": "orchestra.cli.verbs.up",
    "orchestra.cli.waiting": "orchestra.client.waiting.watches",
    "orchestra.cli.watched_folder": "orchestra.hosts.local.watched_folder",
    "orchestra.client.applying": "orchestra.client.calls.writes",
    "orchestra.client.backups": "orchestra.client.calls.backups",
    "orchestra.client.custom": "orchestra.client.calls.kinds",
    "orchestra.client.images": "orchestra.client.calls.images",
    "orchestra.client.masters": "orchestra.client.calls.masters",
    "orchestra.client.pods": "orchestra.client.calls.pods",
    "orchestra.client.security": "orchestra.client.calls.security",
    "orchestra.client.usage": "orchestra.client.calls.usage",
    "orchestra.cluster": "orchestra.store.replication",
    "orchestra.control.controllers.api_service": "orchestra.control.controllers.network.kubernetes_service",
    "orchestra.control.controllers.attributes_classes": (
        "orchestra.control.controllers.storage.attributes_classes"
    ),
    "orchestra.control.controllers.autoscaling.starting": "orchestra.control.controllers.autoscaling.loader",
    "orchestra.control.controllers.budgets": "orchestra.control.controllers.policy.disruption",
    "orchestra.control.controllers.bursts": "orchestra.control.controllers.framework.pod_bursts",
    "orchestra.control.controllers.certificates": "orchestra.control.controllers.auth.certificates",
    "orchestra.control.controllers.cluster_ips": "orchestra.control.controllers.network.cluster_ip_repair",
    "orchestra.control.controllers.contract": "orchestra.control.controllers.framework.contract",
    "orchestra.control.controllers.cron_jobs": "orchestra.control.controllers.batch.cron_jobs",
    "orchestra.control.controllers.cut_off": "orchestra.control.controllers.node.unreachable_nodes",
    "orchestra.control.controllers.daemons": "orchestra.control.controllers.workloads.daemon_sets",
    "orchestra.control.controllers.definitions": "orchestra.control.controllers.custom_resources.definitions",
    "orchestra.control.controllers.deployments": "orchestra.control.controllers.workloads.deployments",
    "orchestra.control.controllers.dns_service": "orchestra.control.controllers.network.dns_service",
    "orchestra.control.controllers.endpoints": "orchestra.control.controllers.network.endpoint_slices",
    "orchestra.control.controllers.ephemeral_volumes": (
        "orchestra.control.controllers.storage.ephemeral_volumes"
    ),
    "orchestra.control.controllers.evictions": "orchestra.control.controllers.node.taint_eviction",
    "orchestra.control.controllers.flow_control": "orchestra.control.controllers.policy.flow_control",
    "orchestra.control.controllers.garbage": (
        "orchestra.control.controllers.garbage_collection.garbage_collector"
    ),
    "orchestra.control.controllers.group": "orchestra.control.controllers.manager",
    "orchestra.control.controllers.identities": "orchestra.control.controllers.framework.identities",
    "orchestra.control.controllers.ingress_class": "orchestra.control.controllers.network.ingress_class",
    "orchestra.control.controllers.job_cleanup": "orchestra.control.controllers.batch.job_cleanup",
    "orchestra.control.controllers.jobs": "orchestra.control.controllers.batch.jobs",
    "orchestra.control.controllers.liveness": "orchestra.control.controllers.framework.liveness",
    "orchestra.control.controllers.load_balancers": "orchestra.control.controllers.network.load_balancers",
    "orchestra.control.controllers.mirroring": "orchestra.control.controllers.network.endpoints_mirroring",
    "orchestra.control.controllers.namespaces": "orchestra.control.controllers.garbage_collection.namespaces",
    "orchestra.control.controllers.node_health": "orchestra.control.controllers.node.health",
    "orchestra.control.controllers.nodes": "orchestra.control.controllers.node.lifecycle",
    "orchestra.control.controllers.plans.autoscaling": "orchestra.control.controllers.autoscaling.plans",
    "orchestra.control.controllers.plans.autoscaling.pacing": (
        "orchestra.control.controllers.autoscaling.plans.behavior"
    ),
    "orchestra.control.controllers.plans.autoscaling.proposals": (
        "orchestra.control.controllers.autoscaling.plans.replica_calculator"
    ),
    "orchestra.control.controllers.plans.autoscaling.report": (
        "orchestra.control.controllers.autoscaling.plans.status"
    ),
    "orchestra.control.controllers.plans.availability": "orchestra.control.controllers.aggregation.plans",
    "orchestra.control.controllers.plans.backoff": "orchestra.control.controllers.workloads.plans.backoff",
    "orchestra.control.controllers.plans.claims": "orchestra.control.controllers.storage.plans.claims",
    "orchestra.control.controllers.plans.copies": "orchestra.control.controllers.storage.plans.copies",
    "orchestra.control.controllers.plans.copies.chores": (
        "orchestra.control.controllers.storage.plans.copies.cleanup"
    ),
    "orchestra.control.controllers.plans.copies.lost_nodes": (
        "orchestra.control.controllers.storage.plans.copies.restore_placement"
    ),
    "orchestra.control.controllers.plans.copies.together": (
        "orchestra.control.controllers.storage.plans.copies.move_groups"
    ),
    "orchestra.control.controllers.plans.cron_jobs": "orchestra.control.controllers.batch.plans.cron_jobs",
    "orchestra.control.controllers.plans.daemon_rollouts": (
        "orchestra.control.controllers.workloads.plans.daemon_set_rollouts"
    ),
    "orchestra.control.controllers.plans.daemons": (
        "orchestra.control.controllers.workloads.plans.daemon_sets"
    ),
    "orchestra.control.controllers.plans.definitions": "orchestra.control.controllers.custom_resources.plans",
    "orchestra.control.controllers.plans.deployments": (
        "orchestra.control.controllers.workloads.plans.deployments"
    ),
    "orchestra.control.controllers.plans.endpoints": (
        "orchestra.control.controllers.network.plans.endpoint_slices"
    ),
    "orchestra.control.controllers.plans.flow_control": (
        "orchestra.control.controllers.policy.plans.flow_control"
    ),
    "orchestra.control.controllers.plans.garbage": (
        "orchestra.control.controllers.garbage_collection.plans.garbage_collector"
    ),
    "orchestra.control.controllers.plans.history": (
        "orchestra.control.controllers.workloads.plans.controller_revisions"
    ),
    "orchestra.control.controllers.plans.job_counts": "orchestra.control.controllers.batch.plans.job_counts",
    "orchestra.control.controllers.plans.job_outcomes": (
        "orchestra.control.controllers.batch.plans.job_outcomes"
    ),
    "orchestra.control.controllers.plans.job_pods": "orchestra.control.controllers.batch.plans.job_pods",
    "orchestra.control.controllers.plans.jobs": "orchestra.control.controllers.batch.plans.jobs",
    "orchestra.control.controllers.plans.load_balancers": (
        "orchestra.control.controllers.network.plans.load_balancers"
    ),
    "orchestra.control.controllers.plans.lost_nodes": "orchestra.control.controllers.node.plans.lost_nodes",
    "orchestra.control.controllers.plans.mirroring": (
        "orchestra.control.controllers.network.plans.endpoints_mirroring"
    ),
    "orchestra.control.controllers.plans.namespaces": (
        "orchestra.control.controllers.garbage_collection.plans.namespaces"
    ),
    "orchestra.control.controllers.plans.nodes": "orchestra.control.controllers.node.plans.lifecycle",
    "orchestra.control.controllers.plans.pod_garbage": (
        "orchestra.control.controllers.garbage_collection.plans.pod_garbage_collector"
    ),
    "orchestra.control.controllers.plans.reboots": "orchestra.control.controllers.node.plans.reboots",
    "orchestra.control.controllers.plans.reclaiming": "orchestra.control.controllers.storage.plans.volumes",
    "orchestra.control.controllers.plans.replicas": (
        "orchestra.control.controllers.workloads.plans.replica_sets"
    ),
    "orchestra.control.controllers.plans.revisions": (
        "orchestra.control.controllers.workloads.plans.deployment_revisions"
    ),
    "orchestra.control.controllers.plans.roles": "orchestra.control.controllers.auth.plans.roles",
    "orchestra.control.controllers.plans.rolling": (
        "orchestra.control.controllers.workloads.plans.deployment_scaling"
    ),
    "orchestra.control.controllers.plans.rollout_status": (
        "orchestra.control.controllers.workloads.plans.deployment_status"
    ),
    "orchestra.control.controllers.plans.selections": (
        "orchestra.control.controllers.network.plans.service_selectors"
    ),
    "orchestra.control.controllers.plans.set_claims": (
        "orchestra.control.controllers.workloads.plans.stateful_set_claims"
    ),
    "orchestra.control.controllers.plans.sleep": "orchestra.control.controllers.scale_to_zero.plans",
    "orchestra.control.controllers.plans.stateful_sets": (
        "orchestra.control.controllers.workloads.plans.stateful_sets"
    ),
    "orchestra.control.controllers.pod_garbage": (
        "orchestra.control.controllers.garbage_collection.pod_garbage_collector"
    ),
    "orchestra.control.controllers.pod_loads": "orchestra.control.controllers.framework.pod_loads",
    "orchestra.control.controllers.pod_selections": "orchestra.control.controllers.framework.selector_index",
    "orchestra.control.controllers.policy_status": (
        "orchestra.control.controllers.policy.admission_policy_status"
    ),
    "orchestra.control.controllers.quotas": "orchestra.control.controllers.policy.resource_quotas",
    "orchestra.control.controllers.reboots": "orchestra.control.controllers.node.reboots",
    "orchestra.control.controllers.replicas": "orchestra.control.controllers.workloads.replica_sets",
    "orchestra.control.controllers.roles": "orchestra.control.controllers.auth.roles",
    "orchestra.control.controllers.runner": "orchestra.control.controllers.framework.runner",
    "orchestra.control.controllers.service_accounts": "orchestra.control.controllers.auth.service_accounts",
    "orchestra.control.controllers.settings": "orchestra.control.controllers.framework.settings",
    "orchestra.control.controllers.sleep": "orchestra.control.controllers.scale_to_zero",
    "orchestra.control.controllers.sleep.sleepers": (
        "orchestra.control.controllers.network.sleeping_workloads"
    ),
    "orchestra.control.controllers.sleep.starting": "orchestra.control.controllers.manager",
    "orchestra.control.controllers.sleep.surveys": "orchestra.control.controllers.scale_to_zero.idle_surveys",
    "orchestra.control.controllers.sleep.use": "orchestra.control.controllers.scale_to_zero.service_use",
    "orchestra.control.controllers.slow_lane": "orchestra.control.controllers.framework.status_throttle",
    "orchestra.control.controllers.stateful_sets": "orchestra.control.controllers.workloads.stateful_sets",
    "orchestra.control.controllers.storage_classes": "orchestra.control.controllers.storage.storage_classes",
    "orchestra.control.controllers.token_secrets": "orchestra.control.controllers.auth.token_secrets",
    "orchestra.control.controllers.unenforced_policies": (
        "orchestra.control.controllers.network.unenforced_policies"
    ),
    "orchestra.control.controllers.volume_copies": "orchestra.control.controllers.storage.volume_copies",
    "orchestra.control.controllers.volume_sights": "orchestra.control.controllers.storage.volume_copy_inputs",
    "orchestra.control.controllers.volumes": "orchestra.control.controllers.storage.binder",
    "orchestra.control.controllers.webhook_pods": "orchestra.control.controllers.node.webhook_pods",
    "orchestra.control.controllers.workloads.census": "orchestra.control.controllers.workloads.pod_counts",
    "orchestra.control.controllers.workloads.history": (
        "orchestra.control.controllers.workloads.controller_revisions"
    ),
    "orchestra.control.controllers.workloads.pods": "orchestra.control.controllers.workloads.pod_control",
    "orchestra.control.controllers.workloads.set_claims": (
        "orchestra.control.controllers.workloads.stateful_set_claims"
    ),
    "orchestra.control.controllers.writes": "orchestra.control.controllers.framework.writes",
    "orchestra.controllers": "orchestra.control.controllers",
    "orchestra.controllers.api_service": "orchestra.control.controllers.network.kubernetes_service",
    "orchestra.controllers.budgets": "orchestra.control.controllers.policy.disruption",
    "orchestra.controllers.certificates": "orchestra.control.controllers.auth.certificates",
    "orchestra.controllers.cluster_ips": "orchestra.control.controllers.network.cluster_ip_repair",
    "orchestra.controllers.contract": "orchestra.control.controllers.framework.contract",
    "orchestra.controllers.cron_jobs": "orchestra.control.controllers.batch.cron_jobs",
    "orchestra.controllers.daemons": "orchestra.control.controllers.workloads.daemon_sets",
    "orchestra.controllers.deployments": "orchestra.control.controllers.workloads.deployments",
    "orchestra.controllers.endpoints": "orchestra.control.controllers.network.endpoint_slices",
    "orchestra.controllers.ephemeral_volumes": "orchestra.control.controllers.storage.ephemeral_volumes",
    "orchestra.controllers.garbage": "orchestra.control.controllers.garbage_collection.garbage_collector",
    "orchestra.controllers.group": "orchestra.control.controllers.manager",
    "orchestra.controllers.job_cleanup": "orchestra.control.controllers.batch.job_cleanup",
    "orchestra.controllers.jobs": "orchestra.control.controllers.batch.jobs",
    "orchestra.controllers.liveness": "orchestra.control.controllers.framework.liveness",
    "orchestra.controllers.load_balancers": "orchestra.control.controllers.network.load_balancers",
    "orchestra.controllers.mirroring": "orchestra.control.controllers.network.endpoints_mirroring",
    "orchestra.controllers.namespaces": "orchestra.control.controllers.garbage_collection.namespaces",
    "orchestra.controllers.node_health": "orchestra.control.controllers.node.health",
    "orchestra.controllers.nodes": "orchestra.control.controllers.node.lifecycle",
    "orchestra.controllers.plans.backoff": "orchestra.control.controllers.workloads.plans.backoff",
    "orchestra.controllers.plans.claims": "orchestra.control.controllers.storage.plans.claims",
    "orchestra.controllers.plans.copies": "orchestra.control.controllers.storage.plans.copies",
    "orchestra.controllers.plans.copies.chores": "orchestra.control.controllers.storage.plans.copies.cleanup",
    "orchestra.controllers.plans.cron_jobs": "orchestra.control.controllers.batch.plans.cron_jobs",
    "orchestra.controllers.plans.daemon_rollouts": (
        "orchestra.control.controllers.workloads.plans.daemon_set_rollouts"
    ),
    "orchestra.controllers.plans.daemons": "orchestra.control.controllers.workloads.plans.daemon_sets",
    "orchestra.controllers.plans.deployments": "orchestra.control.controllers.workloads.plans.deployments",
    "orchestra.controllers.plans.endpoints": "orchestra.control.controllers.network.plans.endpoint_slices",
    "orchestra.controllers.plans.garbage": (
        "orchestra.control.controllers.garbage_collection.plans.garbage_collector"
    ),
    "orchestra.controllers.plans.history": (
        "orchestra.control.controllers.workloads.plans.controller_revisions"
    ),
    "orchestra.controllers.plans.job_counts": "orchestra.control.controllers.batch.plans.job_counts",
    "orchestra.controllers.plans.job_outcomes": "orchestra.control.controllers.batch.plans.job_outcomes",
    "orchestra.controllers.plans.job_pods": "orchestra.control.controllers.batch.plans.job_pods",
    "orchestra.controllers.plans.jobs": "orchestra.control.controllers.batch.plans.jobs",
    "orchestra.controllers.plans.load_balancers": (
        "orchestra.control.controllers.network.plans.load_balancers"
    ),
    "orchestra.controllers.plans.lost_nodes": "orchestra.control.controllers.node.plans.lost_nodes",
    "orchestra.controllers.plans.mirroring": (
        "orchestra.control.controllers.network.plans.endpoints_mirroring"
    ),
    "orchestra.controllers.plans.namespaces": (
        "orchestra.control.controllers.garbage_collection.plans.namespaces"
    ),
    "orchestra.controllers.plans.nodes": "orchestra.control.controllers.node.plans.lifecycle",
    "orchestra.controllers.plans.pod_garbage": (
        "orchestra.control.controllers.garbage_collection.plans.pod_garbage_collector"
    ),
    "orchestra.controllers.plans.reboots": "orchestra.control.controllers.node.plans.reboots",
    "orchestra.controllers.plans.reclaiming": "orchestra.control.controllers.storage.plans.volumes",
    "orchestra.controllers.plans.replicas": "orchestra.control.controllers.workloads.plans.replica_sets",
    "orchestra.controllers.plans.revisions": (
        "orchestra.control.controllers.workloads.plans.deployment_revisions"
    ),
    "orchestra.controllers.plans.roles": "orchestra.control.controllers.auth.plans.roles",
    "orchestra.controllers.plans.rolling": "orchestra.control.controllers.workloads.plans.deployment_scaling",
    "orchestra.controllers.plans.rollout_status": (
        "orchestra.control.controllers.workloads.plans.deployment_status"
    ),
    "orchestra.controllers.plans.selections": "orchestra.control.controllers.network.plans.service_selectors",
    "orchestra.controllers.plans.set_claims": (
        "orchestra.control.controllers.workloads.plans.stateful_set_claims"
    ),
    "orchestra.controllers.plans.stateful_sets": (
        "orchestra.control.controllers.workloads.plans.stateful_sets"
    ),
    "orchestra.controllers.pod_garbage": (
        "orchestra.control.controllers.garbage_collection.pod_garbage_collector"
    ),
    "orchestra.controllers.quotas": "orchestra.control.controllers.policy.resource_quotas",
    "orchestra.controllers.reboots": "orchestra.control.controllers.node.reboots",
    "orchestra.controllers.replicas": "orchestra.control.controllers.workloads.replica_sets",
    "orchestra.controllers.roles": "orchestra.control.controllers.auth.roles",
    "orchestra.controllers.runner": "orchestra.control.controllers.framework.runner",
    "orchestra.controllers.service_accounts": "orchestra.control.controllers.auth.service_accounts",
    "orchestra.controllers.settings": "orchestra.control.controllers.framework.settings",
    "orchestra.controllers.stateful_sets": "orchestra.control.controllers.workloads.stateful_sets",
    "orchestra.controllers.storage_classes": "orchestra.control.controllers.storage.storage_classes",
    "orchestra.controllers.volume_copies": "orchestra.control.controllers.storage.volume_copies",
    "orchestra.controllers.volumes": "orchestra.control.controllers.storage.binder",
    "orchestra.controllers.workloads.history": "orchestra.control.controllers.workloads.controller_revisions",
    "orchestra.controllers.workloads.pods": "orchestra.control.controllers.workloads.pod_control",
    "orchestra.controllers.workloads.set_claims": (
        "orchestra.control.controllers.workloads.stateful_set_claims"
    ),
    "orchestra.controllers.writes": "orchestra.control.controllers.framework.writes",
    "orchestra.distribution": "orchestra.images.distribution",
    "orchestra.doctor": "orchestra.hosts.doctor",
    "orchestra.doctor.cluster": "orchestra.objects.findings.cluster",
    "orchestra.doctor.findings": "orchestra.objects.findings.finding",
    "orchestra.etcdapi": "orchestra.api.etcd",
    "orchestra.fleet": "orchestra.hosts.fleet",
    "orchestra.hosts.doctor.certificates": "orchestra.objects.findings.certificates",
    "orchestra.http2": "orchestra.aio.http2",
    "orchestra.machine": "orchestra.hosts.services",
    "orchestra.machine.notify": "orchestra.aio.notify",
    "orchestra.master.insight": "orchestra.master.leading",
    "orchestra.mvcc": "orchestra.store.mvcc",
    "orchestra.objects.absent_kinds": "orchestra.objects.kinds.resources",
    "orchestra.objects.cel.access": "orchestra.objects.cel.authorizer",
    "orchestra.objects.cel.library.ordered": "orchestra.objects.cel.library.quantities_and_versions",
    "orchestra.objects.codec.stencils": "orchestra.objects.codec.json_templates",
    "orchestra.objects.codec.zeros": "orchestra.objects.codec.zero_values",
    "orchestra.objects.controller_revisions": "orchestra.objects.workloads.controller_revisions",
    "orchestra.objects.custom.reviews": "orchestra.objects.custom.conversion_review",
    "orchestra.objects.deletion": "orchestra.objects.generic.deletion",
    "orchestra.objects.docs.choices": "orchestra.objects.docs.enum_values",
    "orchestra.objects.docs.drivers": "orchestra.objects.docs.pods.volume_drivers",
    "orchestra.objects.docs.placement": "orchestra.objects.docs.pods.placement",
    "orchestra.objects.docs.pod": "orchestra.objects.docs.pods.spec",
    "orchestra.objects.docs.pod_status": "orchestra.objects.docs.pods.status",
    "orchestra.objects.docs.security": "orchestra.objects.docs.pods.security",
    "orchestra.objects.docs.volumes": "orchestra.objects.docs.pods.volumes",
    "orchestra.objects.haste": "orchestra.objects.inline_validation",
    "orchestra.objects.indexes": "orchestra.objects.workloads.indexes",
    "orchestra.objects.jobs": "orchestra.objects.workloads.jobs",
    "orchestra.objects.kinds.certificate_signing_request": (
        "orchestra.objects.strategies.certificate_signing_request"
    ),
    "orchestra.objects.kinds.cluster_role": "orchestra.objects.strategies.cluster_role",
    "orchestra.objects.kinds.cluster_role_binding": "orchestra.objects.strategies.cluster_role_binding",
    "orchestra.objects.kinds.cluster_trust_bundle": "orchestra.objects.strategies.cluster_trust_bundle",
    "orchestra.objects.kinds.config_map": "orchestra.objects.strategies.config_map",
    "orchestra.objects.kinds.controller_revision": "orchestra.objects.strategies.controller_revision",
    "orchestra.objects.kinds.cron_job": "orchestra.objects.strategies.cron_job",
    "orchestra.objects.kinds.daemon_set": "orchestra.objects.strategies.daemon_set",
    "orchestra.objects.kinds.deployment": "orchestra.objects.strategies.deployment",
    "orchestra.objects.kinds.device_class": "orchestra.objects.strategies.device_class",
    "orchestra.objects.kinds.device_taint_rule": "orchestra.objects.strategies.device_taint_rule",
    "orchestra.objects.kinds.endpoint_slice": "orchestra.objects.strategies.endpoint_slice",
    "orchestra.objects.kinds.endpoints": "orchestra.objects.strategies.endpoints",
    "orchestra.objects.kinds.event": "orchestra.objects.strategies.event",
    "orchestra.objects.kinds.ip_address": "orchestra.objects.strategies.ip_address",
    "orchestra.objects.kinds.job": "orchestra.objects.strategies.job",
    "orchestra.objects.kinds.lease": "orchestra.objects.strategies.lease",
    "orchestra.objects.kinds.limit_range": "orchestra.objects.strategies.limit_range",
    "orchestra.objects.kinds.namespace": "orchestra.objects.strategies.namespace",
    "orchestra.objects.kinds.node": "orchestra.objects.strategies.node",
    "orchestra.objects.kinds.persistent_volume": "orchestra.objects.strategies.persistent_volume",
    "orchestra.objects.kinds.persistent_volume_claim": "orchestra.objects.strategies.persistent_volume_claim",
    "orchestra.objects.kinds.pod": "orchestra.objects.strategies.pod",
    "orchestra.objects.kinds.pod_disruption_budget": "orchestra.objects.strategies.pod_disruption_budget",
    "orchestra.objects.kinds.pod_template": "orchestra.objects.strategies.pod_template",
    "orchestra.objects.kinds.priority_class": "orchestra.objects.strategies.priority_class",
    "orchestra.objects.kinds.replica_set": "orchestra.objects.strategies.replica_set",
    "orchestra.objects.kinds.replication_controller": "orchestra.objects.strategies.replication_controller",
    "orchestra.objects.kinds.resource_claim": "orchestra.objects.strategies.resource_claim",
    "orchestra.objects.kinds.resource_claim_template": "orchestra.objects.strategies.resource_claim_template",
    "orchestra.objects.kinds.resource_quota": "orchestra.objects.strategies.resource_quota",
    "orchestra.objects.kinds.resource_slice": "orchestra.objects.strategies.resource_slice",
    "orchestra.objects.kinds.role": "orchestra.objects.strategies.role",
    "orchestra.objects.kinds.role_binding": "orchestra.objects.strategies.role_binding",
    "orchestra.objects.kinds.runtime_class": "orchestra.objects.strategies.runtime_class",
    "orchestra.objects.kinds.secret": "orchestra.objects.strategies.secret",
    "orchestra.objects.kinds.service": "orchestra.objects.strategies.service",
    "orchestra.objects.kinds.service_account": "orchestra.objects.strategies.service_account",
    "orchestra.objects.kinds.service_cidr": "orchestra.objects.strategies.service_cidr",
    "orchestra.objects.kinds.stateful_set": "orchestra.objects.strategies.stateful_set",
    "orchestra.objects.kinds.storage_class": "orchestra.objects.strategies.storage_class",
    "orchestra.objects.kinds.strategy": "orchestra.objects.strategies.strategy",
    "orchestra.objects.kinds.volume_attributes_class": "orchestra.objects.strategies.volume_attributes_class",
    "orchestra.objects.lifecycle": "orchestra.objects.generic.lifecycle",
    "orchestra.objects.node_images": "orchestra.objects.nodes.images",
    "orchestra.objects.nodes.windows": "orchestra.objects.nodes.maintenance_windows",
    "orchestra.objects.outlines": "orchestra.objects.trimmed_objects",
    "orchestra.objects.ownership.sets": "orchestra.objects.ownership.field_sets",
    "orchestra.objects.ownership.vocabulary": "orchestra.objects.ownership.compression_dictionary",
    "orchestra.objects.pods.priorities": "orchestra.objects.pods.admission.priorities",
    "orchestra.objects.pods.runtime_classes": "orchestra.objects.pods.admission.runtime_classes",
    "orchestra.objects.pods.security_levels": "orchestra.objects.pods.admission.pod_security",
    "orchestra.objects.pods.tolerations": "orchestra.objects.pods.admission.default_tolerations",
    "orchestra.objects.reboot_conditions": "orchestra.objects.nodes.reboot_conditions",
    "orchestra.objects.reboots": "orchestra.objects.nodes.reboots",
    "orchestra.objects.replacements": "orchestra.objects.workloads.replacements",
    "orchestra.objects.revisions": "orchestra.objects.workloads.revisions",
    "orchestra.objects.rollouts": "orchestra.objects.workloads.rollouts",
    "orchestra.objects.schemas.effort": "orchestra.objects.schemas.work_limit",
    "orchestra.objects.stateful_sets": "orchestra.objects.workloads.stateful_sets",
    "orchestra.objects.templates": "orchestra.objects.workloads.templates",
    "orchestra.objects.traffic.ends": "orchestra.objects.traffic.peers",
    "orchestra.objects.traffic.needs": "orchestra.objects.traffic.node_needs",
    "orchestra.objects.validation.affinity": "orchestra.objects.validation.pod.affinity",
    "orchestra.objects.validation.autoscalers": "orchestra.objects.validation.workload.autoscalers",
    "orchestra.objects.validation.config": "orchestra.objects.validation.config_data",
    "orchestra.objects.validation.containers": "orchestra.objects.validation.pod.containers",
    "orchestra.objects.validation.downward": "orchestra.objects.validation.pod.downward_api",
    "orchestra.objects.validation.environment": "orchestra.objects.validation.pod.environment",
    "orchestra.objects.validation.ephemeral": "orchestra.objects.validation.pod.ephemeral_containers",
    "orchestra.objects.validation.findings": "orchestra.objects.validation.violations",
    "orchestra.objects.validation.job_status": "orchestra.objects.validation.workload.job_status",
    "orchestra.objects.validation.jobs": "orchestra.objects.validation.workload.jobs",
    "orchestra.objects.validation.pod_annotations": "orchestra.objects.validation.pod.known_annotations",
    "orchestra.objects.validation.pod_resize": "orchestra.objects.validation.pod.resize",
    "orchestra.objects.validation.pod_status": "orchestra.objects.validation.pod.status",
    "orchestra.objects.validation.pod_updates": "orchestra.objects.validation.pod.updates",
    "orchestra.objects.validation.pods": "orchestra.objects.validation.pod.spec",
    "orchestra.objects.validation.probes": "orchestra.objects.validation.pod.probes",
    "orchestra.objects.validation.resources": "orchestra.objects.validation.pod.resources",
    "orchestra.objects.validation.restarts": "orchestra.objects.validation.pod.restart_policy",
    "orchestra.objects.validation.rules": "orchestra.objects.validation.field_checks",
    "orchestra.objects.validation.security": "orchestra.objects.validation.pod.security_context",
    "orchestra.objects.validation.sleeping": "orchestra.objects.validation.workload.scale_to_zero",
    "orchestra.objects.validation.stateful_sets": "orchestra.objects.validation.workload.stateful_sets",
    "orchestra.objects.validation.systems": "orchestra.objects.validation.pod.operating_system",
    "orchestra.objects.validation.volumes": "orchestra.objects.validation.pod.volumes",
    "orchestra.objects.validation.warnings": "orchestra.objects.validation.pod.warnings",
    "orchestra.objects.validation.workloads": "orchestra.objects.validation.workload.replicated",
    "orchestra.objects.volume_copies": "orchestra.objects.volumes.copies",
    "orchestra.objects.volume_matching": "orchestra.objects.volumes.matching",
    "orchestra.objects.volumes.standing": "orchestra.objects.volumes.failover_readiness",
    "orchestra.objects.windows": "orchestra.objects.nodes.maintenance_windows",
    "orchestra.objects.workloads.makers": "orchestra.objects.workloads.pod_owners",
    "orchestra.objects.workloads.sleep_updates": "orchestra.objects.workloads.scale_to_zero_updates",
    "orchestra.objects.workloads.sleeping": "orchestra.objects.workloads.scale_to_zero",
    "orchestra.oci": "orchestra.images.oci",
    "orchestra.pki": "orchestra.security.pki",
    "orchestra.raft": "orchestra.store.raft",
    "orchestra.registry": "orchestra.images.registry",
    "orchestra.registry.issuer": "orchestra.api.rest.tokens",
    "orchestra.registry.loading": "orchestra.aio.loading",
    "orchestra.scheduling": "orchestra.control.scheduling",
    "orchestra.storage": "orchestra.store.persistence",
    "orchestra.storage.workplace": "orchestra.images.workplace",
    "orchestra.store.contract": "orchestra.store.kv.contract",
    "orchestra.store.election": "orchestra.store.kv.election",
    "orchestra.store.etcd": "orchestra.store.kv.etcd",
    "orchestra.store.etcd_access": "orchestra.store.kv.etcd_access",
    "orchestra.store.lessor": "orchestra.store.kv.lessor",
    "orchestra.store.local": "orchestra.store.kv.local",
    "orchestra.store.memory": "orchestra.store.kv.memory",
    "orchestra.store.objects.namespaces": "orchestra.store.objects.admission.namespaces",
    "orchestra.store.objects.policies": "orchestra.store.objects.admission.policies",
    "orchestra.store.watch_hub": "orchestra.store.kv.watch_hub",
    "orchestra_agent.network.mending": "orchestra_agent.network.device_repair",
}


def _follow(rows: dict[str, str], name: str) -> str | None:
    """Applies the longest row. For a.b.c, the rows "a.b.c", "a.b" and "a" are tried in this order."""
    old = name
    while old and old not in rows:
        old = old.rpartition(".")[0]
    return rows[old] + name[len(old) :] if old else None


def _rows_below_new_packages() -> dict[str, str]:
    """Returns a second row for each module that has left a moved package.

    `from orchestra.machine import notify` looks for `notify` below the new path of the package `machine`.
    """
    rows = {}
    for old, new in MOVED.items():
        package, _, module = old.rpartition(".")
        if new_package := _follow(MOVED, package):
            rows[f"{new_package}.{module}"] = new
    return rows


_ROWS = _rows_below_new_packages() | MOVED


def new_path(name: str) -> str | None:
    """Returns the path that a module has today, or None if no row of the table covers `name`."""
    return _follow(_ROWS, name)
