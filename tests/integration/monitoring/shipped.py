"""The dashboard and the alert rules of examples/, and the series of a healthy cluster to try the rules on."""

import json
import re

import yaml

from tests.integration.examples import EXAMPLES

DASHBOARD = json.loads((EXAMPLES / "grafana-dashboard.json").read_text())
RULES_FILE = EXAMPLES / "alert-rules.yaml"
RULES = {
    rule["alert"]: rule
    for group in yaml.safe_load(RULES_FILE.read_text())["groups"]
    for rule in group["rules"]
}

# A series has a sample each minute for this long. Its values are written as for `promtool test rules`:
# `5+2x3` is 5 7 9 11, and `_x3` is three minutes without the series. The last value is repeated to the end.
MINUTES = 120
M1, M2, M3 = (f'job="masters",instance="m{number}"' for number in (1, 2, 3))
REST = f'apiserver_request_total{{{M1},resource="pods",subresource="",code="%s"}}'
GRPC = f'grpc_server_handled_total{{{M1},grpc_code="%s"}}'
HOOK = f'{M1},configuration="checks",name="check.example.com"'
NODE = 'kube_node_status_condition{%s,node="n1",condition="%s",status="%s"}'
WEB = 'namespace="shop",deployment="web"'
POD = 'namespace="shop",pod="web-1"'
CLAIM = f'{M1},namespace="shop",persistentvolumeclaim="data"'
DISK = 'job="cadvisor",instance="n1",id="/"'
# The values of this series count from the start of their case.
LAST_BACKUP = "orchestra_backup_last_success_timestamp_seconds"

# The master m1 leads. The cluster has small mishaps, which must wake nobody.
HEALTHY = {
    **{f"up{{{master}}}": "1" for master in (M1, M2)},
    f"up{{{M3}}}": "1x50 0 _x2 1",
    f"etcd_server_is_leader{{{M1}}}": "1x20 0 1",
    **{f"etcd_server_is_leader{{{master}}}": "0" for master in (M2, M3)},
    f"orchestra_raft_term{{{M1}}}": "40x20 41 42 43",
    f"orchestra_store_slow_syncs_total{{{M1}}}": "7x30 8",
    f"orchestra_loop_turn_seconds_count{{{M1}}}": "0+600x120",
    f'orchestra_loop_turn_seconds_bucket{{{M1},le="0.5"}}': "0+600x30 18599+600x89",
    f'orchestra_restarts_total{{{M1},part="scheduler"}}': "0x30 1",
    f"process_open_fds{{{M1}}}": "100",
    f"process_max_fds{{{M1}}}": "1024",
    REST % 200: "0+100x120",
    REST % 404: "0+50x120",
    REST % 500: "0+1x120",
    f'apiserver_request_total{{{M1},resource="nodes",subresource="proxy",code="503"}}': "0+50x120",
    GRPC % "OK": "0+100x120",
    GRPC % "NOT_FOUND": "0+50x120",
    GRPC % "UNAVAILABLE": "0+1x120",
    f"orchestra_webhook_failing{{{HOOK}}}": "0x30 1 1 0",
    f"orchestra_webhook_seconds_total{{{HOOK}}}": "0+1x120",
    f"{LAST_BACKUP}{{{M1}}}": "-82800x60 3600",
    f"orchestra_volume_redundant{{{CLAIM}}}": "1x30 0x5 1",
    f"orchestra_backup_missing_items{{{M1}}}": "0",
    f'orchestra_backups_total{{{M1},result="failure"}}': "0x58 1",
    f'orchestra_backups_total{{{M1},result="success"}}': "3x60 4",
    NODE % (M1, "Ready", "true"): "1x30 0 0 1",
    NODE % (M1, "Ready", "false"): "0x30 1 1 0",
    NODE % (M1, "MemoryPressure", "true"): "0",
    NODE % (M1, "MemoryPressure", "false"): "1",
    f"container_fs_usage_bytes{{{DISK}}}": "60",
    f"container_fs_limit_bytes{{{DISK}}}": "100",
    f"kube_deployment_spec_replicas{{{M1},{WEB}}}": "3",
    f"kube_deployment_status_replicas_available{{{M1},{WEB}}}": "0x5 3x30 4 3",
    f'kube_pod_container_status_restarts_total{{{M1},{POD},container="main"}}': "20x40 21 22",
    f'kube_pod_status_phase{{{M1},{POD},phase="Pending"}}': "1x5 0",
    f'kube_pod_status_phase{{{M1},{POD},phase="Running"}}': "0x5 1",
}


def labels_of(series: str) -> dict[str, str]:
    """Returns the labels of `name{label="value",…}`, with the name as `__name__`."""
    return {"__name__": series.partition("{")[0], **dict(re.findall(r'(\w+)="([^"]*)"', series))}
