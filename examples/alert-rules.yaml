# These alerts watch one Orchestra cluster, scraped with the jobs of docs/how-to/monitoring.md.
# Only the leading master exports kube_* and the last backup. The rules drop its `instance` with `max`, so that
# an alert stays the same one when another master takes the lead.
groups:
- name: orchestra-masters
  rules:
  - alert: OrchestraNoLeader
    expr: absent(etcd_server_is_leader{job="masters"} == 1)
    for: 2m
    labels: {severity: critical}
    annotations:
      summary: No master that Prometheus reaches is the leader.
      description: >-
        Pods run on without a leader, but none is scheduled or replaced. `orchestra cluster-info` shows the state
        of each master.

  # A dead master leaves the Service `kubernetes`, so its `up` vanishes instead of becoming 0.
  - alert: OrchestraMasterDown
    expr: max_over_time(count(up{job="masters"})[1d:1m]) - sum(up{job="masters"}) > 0
    for: 5m
    labels: {severity: warning}
    annotations:
      summary: Fewer masters answer than the cluster had within the last day.
      description: >-
        The number of missing masters is {{ $value }}, and `orchestra member list` names them. If you have removed
        a master on purpose, silence this alert for a day.

  # A restart of each of five masters in turn takes at most five elections.
  - alert: OrchestraFrequentElections
    expr: >-
      max(max_over_time(orchestra_raft_term{job="masters"}[1h]) - min_over_time(orchestra_raft_term{job="masters"}[1h]))
      > 5
    labels: {severity: warning}
    annotations:
      summary: The masters have held {{ $value }} elections within an hour.
      description: Writes wait during each election. `orchestra doctor` finds slow disks and broken links.

  - alert: OrchestraSlowDisk
    expr: increase(orchestra_store_slow_syncs_total{job="masters"}[10m]) > 2
    for: 10m
    labels: {severity: warning}
    annotations:
      summary: The disk of the master {{ $labels.instance }} keeps taking a second or more for a sync.
      description: A write waits for the disks of a majority. `orchestra member list` shows which are slow.

  - alert: OrchestraEventLoopStalls
    expr: >-
      increase(orchestra_loop_turn_seconds_count{job="masters"}[10m])
      - ignoring (le) increase(orchestra_loop_turn_seconds_bucket{job="masters", le="0.5"}[10m]) > 5
    for: 10m
    labels: {severity: warning}
    annotations:
      summary: An event loop of the master {{ $labels.instance }} keeps stalling for more than half a second.
      description: >-
        Calls and heartbeats wait meanwhile. The master's log names code that computes for long. If it names none,
        run `orchestra doctor` on that machine, and look for a lack of cores or memory.

  - alert: OrchestraMasterPartRestarts
    expr: sum by (instance, part) (increase(orchestra_restarts_total{job="masters"}[30m])) > 2
    labels: {severity: warning}
    annotations:
      summary: The part {{ $labels.part }} of the master {{ $labels.instance }} keeps failing.
      description: The master starts it again each time. `orchestra cluster-info` counts the restarts.

  - alert: OrchestraMasterLacksDescriptors
    expr: process_open_fds{job="masters"} / process_max_fds{job="masters"} > 0.8
    for: 10m
    labels: {severity: warning}
    annotations:
      summary: The master {{ $labels.instance }} uses {{ $value | humanizePercentage }} of its file descriptors.
      description: >-
        At the limit it accepts no connections. Raise the limit of its service, and check that machine with
        `orchestra doctor`.

- name: orchestra-api
  rules:
  # Requests for `proxy` do not count, because Prometheus' own scrapes of a dead node are among them.
  - alert: OrchestraRestErrors
    expr: >-
      sum by (instance) (rate(apiserver_request_total{job="masters", subresource!="proxy", code=~"5.."}[5m]))
      / sum by (instance) (rate(apiserver_request_total{job="masters", subresource!="proxy"}[5m])) > 0.05
    for: 10m
    labels: {severity: warning}
    annotations:
      summary: The master {{ $labels.instance }} fails {{ $value | humanizePercentage }} of its REST requests.
      description: Clients such as kubectl get server errors. `orchestra doctor` checks the store and the webhooks.

  - alert: OrchestraGrpcErrors
    expr: >-
      sum by (instance)
      (rate(grpc_server_handled_total{job="masters", grpc_code=~"INTERNAL|UNKNOWN|UNAVAILABLE|DATA_LOSS"}[5m]))
      / sum by (instance) (rate(grpc_server_handled_total{job="masters"}[5m])) > 0.05
    for: 10m
    labels: {severity: warning}
    annotations:
      summary: The master {{ $labels.instance }} fails {{ $value | humanizePercentage }} of its gRPC calls.
      description: Agents and commands get server errors. `orchestra doctor` checks the store and the webhooks.

  # The gauge keeps the outcome of the last call, however old that is. So the rule also asks for recent calls.
  - alert: OrchestraWebhookFailing
    expr: >-
      max by (configuration, name) (
        orchestra_webhook_failing{job="masters"} == 1
        and increase(orchestra_webhook_seconds_total{job="masters"}[15m]) > 0
      )
    for: 5m
    labels: {severity: warning}
    annotations:
      summary: Calls of the webhook {{ $labels.name }} in {{ $labels.configuration }} fail.
      description: The writes that it matches are refused or pass unchecked. `orchestra doctor` says what it blocks.

- name: orchestra-backups
  rules:
  # Remove this rule if something else takes the backups, as with masters on an external etcd.
  - alert: OrchestraBackupsOff
    expr: >-
      max(etcd_server_is_leader{job="masters"}) == 1
      unless max(orchestra_backup_last_success_timestamp_seconds{job="masters"})
    for: 1h
    labels: {severity: info}
    annotations:
      summary: The leading master takes no scheduled backups.
      description: Give each master `--backup-to`. Until then, `orchestra snapshot save FILE` takes one backup.

  # The limit of 26 hours suits the default schedule, @daily. Before the first backup the timestamp is 0.
  - alert: OrchestraBackupOld
    expr: time() - max(orchestra_backup_last_success_timestamp_seconds{job="masters"}) > 26 * 3600
    for: 1h
    labels: {severity: critical}
    annotations:
      summary: The cluster has no good backup from the last 26 hours.
      description: >-
        A restore would lose all changes since the last one.
        `orchestra get events --field-selector involvedObject.name=backups` shows the attempts.

  # A master tries a failed backup again after 15 minutes at the latest.
  - alert: OrchestraBackupFailing
    expr: >-
      sum(increase(orchestra_backups_total{job="masters", result="failure"}[30m])) > 0
      unless sum(increase(orchestra_backups_total{job="masters", result="success"}[30m])) > 0
    for: 15m
    labels: {severity: warning}
    annotations:
      summary: Scheduled backups keep failing.
      description: >-
        The earlier backups stay. `orchestra get events --field-selector involvedObject.name=backups` shows the
        reason.

  - alert: OrchestraVolumeNotRedundant
    expr: max by (namespace, persistentvolumeclaim) (orchestra_volume_redundant{job="masters"}) == 0
    for: 15m
    labels: {severity: warning}
    annotations:
      summary: >-
        The mirrored volume of {{ $labels.namespace }}/{{ $labels.persistentvolumeclaim }} would not survive the loss
        of its node.
      description: "`orchestra volume ls -A` says why."

  - alert: OrchestraBackupIncomplete
    expr: max(orchestra_backup_missing_items{job="masters"}) > 0
    for: 15m
    labels: {severity: warning}
    annotations:
      summary: The last backup lacks a volume, an image or the cluster's keys.
      description: >-
        No old backup is deleted meanwhile. `orchestra snapshot status` with the backups' folder shows what is
        missing, and why.

- name: orchestra-nodes
  rules:
  - alert: OrchestraNodeNotReady
    expr: max by (node) (kube_node_status_condition{job="masters", condition="Ready", status="true"}) == 0
    for: 5m
    labels: {severity: warning}
    annotations:
      summary: The node {{ $labels.node }} is not ready.
      description: It gets no new pods. `orchestra describe node {{ $labels.node }}` shows the reason.

  - alert: OrchestraNodePressure
    expr: >-
      max by (node, condition)
      (kube_node_status_condition{job="masters", condition=~"(Memory|Disk|PID)Pressure", status="true"}) == 1
    for: 5m
    labels: {severity: warning}
    annotations:
      summary: The node {{ $labels.node }} has {{ $labels.condition }}.
      description: Its agent may evict pods. `orchestra describe node {{ $labels.node }}` lists the pods there.

  - alert: OrchestraNodeDiskFilling
    expr: container_fs_usage_bytes{job="cadvisor", id="/"} / container_fs_limit_bytes{job="cadvisor", id="/"} > 0.85
    for: 15m
    labels: {severity: warning}
    annotations:
      summary: The disk of the node {{ $labels.instance }} is {{ $value | humanizePercentage }} full.
      description: >-
        Make room on the disk of the agent's data directory before the agent evicts pods.
        `orchestra describe node {{ $labels.instance }}` shows whether it has begun.

- name: orchestra-workloads
  rules:
  - alert: OrchestraDeploymentLacksReplicas
    expr: >-
      max by (namespace, deployment)
      (kube_deployment_spec_replicas{job="masters"} - kube_deployment_status_replicas_available{job="masters"}) > 0
    for: 15m
    labels: {severity: warning}
    annotations:
      summary: The Deployment {{ $labels.namespace }}/{{ $labels.deployment }} lacks {{ $value }} of its replicas.
      description: >-
        `orchestra describe deployment {{ $labels.deployment }} -n {{ $labels.namespace }}` shows its conditions and
        events.

  # A container that keeps failing is started every five minutes. The second part ends the alert once it runs.
  - alert: OrchestraPodCrashLooping
    expr: >-
      increase(max by (namespace, pod, container) (kube_pod_container_status_restarts_total{job="masters"})[30m:1m]) > 3
      and on (namespace, pod, container) increase(kube_pod_container_status_restarts_total{job="masters"}[10m]) > 0
    for: 5m
    labels: {severity: warning}
    annotations:
      summary: The container {{ $labels.container }} of {{ $labels.namespace }}/{{ $labels.pod }} keeps restarting.
      description: >-
        `orchestra logs {{ $labels.pod }} -n {{ $labels.namespace }} -c {{ $labels.container }} -p` prints the output
        of its last run.

  - alert: OrchestraPodPending
    expr: max by (namespace, pod) (kube_pod_status_phase{job="masters", phase="Pending"}) == 1
    for: 15m
    labels: {severity: warning}
    annotations:
      summary: The pod {{ $labels.namespace }}/{{ $labels.pod }} has been pending for 15 minutes.
      description: >-
        If it has no node, `orchestra why {{ $labels.pod }} -n {{ $labels.namespace }}` says what would help.
        Otherwise `orchestra describe pod {{ $labels.pod }} -n {{ $labels.namespace }}` shows what it waits for.
