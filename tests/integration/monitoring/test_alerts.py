"""Each alert of examples/alert-rules.yaml fires on its fault and on nothing else, in a real Prometheus.

conda-forge's Prometheus comes without promtool. So the tests write each case's series into a server, at a
time of its own, and ask for each rule's results over that time.
"""

import itertools
import re
import shlex
import struct
import subprocess
from collections.abc import Iterator, Mapping
from http.client import HTTPConnection
from json import loads
from urllib.parse import urlencode

import pytest

from orchestra.cli.flags import GLOBAL_FLAGS, parse
from orchestra.cli.main import find_command
from orchestra.hosts.local.addresses import free_port
from tests.integration.monitoring.shipped import (
    CLAIM,
    DISK,
    GRPC,
    HEALTHY,
    HOOK,
    LAST_BACKUP,
    M1,
    M2,
    M3,
    MINUTES,
    NODE,
    POD,
    REST,
    RULES,
    RULES_FILE,
    WEB,
    labels_of,
)
from tests.needs import needs
from tests.waiting import DEADLINE_SECONDS, until_blocking

pytestmark = needs("prometheus")

# Prometheus writes this NaN when a series vanishes from a scrape.
STALE = struct.pack("<Q", 0x7FF0000000000002)
# The cases lie further apart than any rule looks back.
CASE_SECONDS = 2 * 86400
RESTARTS = f'kube_pod_container_status_restarts_total{{{M1},{POD},container="main"}}'

# Each fault has its alert, and the series that differ from those of the healthy cluster.
FAULTS = {
    "no master leads": ("NoLeader", {f"etcd_server_is_leader{{{M1}}}": "1x100 0"}),
    "no master is found": (
        "NoLeader",
        {series: "1x100 _" for series in HEALTHY if series.startswith(("up{", "etcd_server_is_leader"))},
    ),
    "a master does not answer": ("MasterDown", {f"up{{{M3}}}": "1x100 0"}),
    "a master leaves the endpoints": ("MasterDown", {f"up{{{M3}}}": "1x10 _"}),
    "elections": ("FrequentElections", {f"orchestra_raft_term{{{M1}}}": "40x100 41+1x7"}),
    "slow syncs": ("SlowDisk", {f"orchestra_store_slow_syncs_total{{{M1}}}": "0+1x120"}),
    "long turns": (
        "EventLoopStalls",
        {
            f"orchestra_loop_turn_seconds_count{{{M2}}}": "0+600x120",
            f'orchestra_loop_turn_seconds_bucket{{{M2},le="0.5"}}': "0+598x120",
        },
    ),
    "a part fails": ("MasterPartRestarts", {f'orchestra_restarts_total{{{M1},part="scheduler"}}': "0+1x120"}),
    "many connections": ("MasterLacksDescriptors", {f"process_open_fds{{{M1}}}": "100x100 1000"}),
    "REST errors": ("RestErrors", {REST % 500: "0+20x120"}),
    "gRPC errors": ("GrpcErrors", {GRPC % "UNAVAILABLE": "0+20x120"}),
    "a dead webhook": ("WebhookFailing", {f"orchestra_webhook_failing{{{HOOK}}}": "0x100 1"}),
    "one copy": ("VolumeNotRedundant", {f"orchestra_volume_redundant{{{CLAIM}}}": "1x90 0"}),
    "no schedule": ("BackupsOff", {f"{LAST_BACKUP}{{{M1}}}": "_"}),
    "an old backup": ("BackupOld", {f"{LAST_BACKUP}{{{M1}}}": "-93600"}),
    "failing backups": (
        "BackupFailing",
        {f'orchestra_backups_total{{{M1},result="failure"}}': "0x70 1x14 2x14 3x14 4"},
    ),
    "an incomplete backup": ("BackupIncomplete", {f"orchestra_backup_missing_items{{{M1}}}": "0x90 1"}),
    "a lost node": ("NodeNotReady", {NODE % (M1, "Ready", "true"): "1x100 0"}),
    "a lost node under two leaders": (
        "NodeNotReady",
        {NODE % (M1, "Ready", "true"): "1x112 0x3 _", NODE % (M2, "Ready", "true"): "_x117 0"},
    ),
    "short memory": ("NodePressure", {NODE % (M1, "MemoryPressure", "true"): "0x100 1"}),
    "a filling disk": ("NodeDiskFilling", {f"container_fs_usage_bytes{{{DISK}}}": "60x90 88"}),
    "a missing replica": (
        "DeploymentLacksReplicas",
        {f"kube_deployment_status_replicas_available{{{M1},{WEB}}}": "3x90 2"},
    ),
    "a start every five minutes": ("PodCrashLooping", {RESTARTS: " ".join(f"{n}x4" for n in range(25))}),
    "a pod without a node": ("PodPending", {f'kube_pod_status_phase{{{M1},{POD},phase="Pending"}}': "1"}),
}
# After each of these faults, the alert must have ended.
REPAIRED = {
    "a master is back": ("MasterDown", {f"up{{{M3}}}": "1x50 _x50 1"}),
    "a container runs again": ("PodCrashLooping", {RESTARTS: "0x90 1+1x15"}),
    "nothing calls a webhook that has failed": (
        "WebhookFailing",
        {f"orchestra_webhook_failing{{{HOOK}}}": "1", f"orchestra_webhook_seconds_total{{{HOOK}}}": "0+1x60"},
    ),
}


def values_of(text: str) -> list[float | None]:
    """Returns a series' value for each minute, and None where it has none."""
    values: list[float | None] = []
    for word in text.split():
        first, step, count = re.fullmatch(r"(_|-?\d+)(?:\+(\d+))?(?:x(\d+))?", word).groups()
        if first == "_":
            values += [None] * int(count or 1)
        else:
            values += (int(first) + int(step or 0) * n for n in range(int(count or 0) + 1))
    return (values + values[-1:] * MINUTES)[: MINUTES + 1]


def varint(number: int) -> bytes:
    return bytes([number]) if number < 128 else bytes([number & 127 | 128]) + varint(number >> 7)


def field(number: int, data: bytes) -> bytes:
    return varint(number << 3 | 2) + varint(len(data)) + data


def write_request(series: Mapping[str, str], start: int) -> bytes:
    """Encodes series for Prometheus' remote write: a protobuf message, as a single literal of Snappy."""
    message = b""
    for name, text in series.items():
        labels = sorted(labels_of(name).items())
        parts = [field(1, field(1, key.encode()) + field(2, value.encode())) for key, value in labels]
        base = start if name.startswith(LAST_BACKUP) else 0
        for minute, value in enumerate(values_of(text)):
            packed = STALE if value is None else struct.pack("<d", base + value)
            parts.append(field(2, b"\x09" + packed + b"\x10" + varint((start + 60 * minute) * 1000)))
        message += field(1, b"".join(parts))
    return varint(len(message)) + b"\xfc" + struct.pack("<I", len(message) - 1) + message


class Prometheus:
    """A server that takes the series of one case after another."""

    def __init__(self, port: int) -> None:
        self._port = port
        self._starts = itertools.count(10_000 * CASE_SECONDS, CASE_SECONDS)

    def ask(self, path: str, body: bytes | None = None) -> tuple[int, bytes]:
        connection = HTTPConnection("127.0.0.1", self._port, timeout=DEADLINE_SECONDS)
        try:
            connection.request("GET" if body is None else "POST", path, body)
            response = connection.getresponse()
            return response.status, response.read()
        finally:
            connection.close()

    def alerts(self, changes: Mapping[str, str]) -> tuple[set[str], dict[str, dict[str, str]]]:
        """Returns the alerts that fire at any time in a case, and those that fire at its end, with labels."""
        start = next(self._starts)
        end = start + 60 * MINUTES
        assert self.ask("/api/v1/write", write_request(HEALTHY | changes, start)) == (204, b"")
        ever, at_end = set(), {}
        for name, rule in RULES.items():
            words = urlencode({"query": rule["expr"], "start": start, "end": end, "step": 60})
            status, body = self.ask(f"/api/v1/query_range?{words}")
            assert status == 200, (name, body)
            wait = rule.get("for", "0m")
            seconds = int(wait[:-1]) * {"m": 60, "h": 3600}[wait[-1]]
            for result in loads(body)["data"]["result"]:
                # An alert fires once its expression has had the same labels for all the time of `for`.
                held = {time for time, _ in result["values"]}
                firing = {time for time in held if held.issuperset(range(time - seconds, time, 60))}
                if firing:
                    ever.add(name)
                if end in firing:
                    at_end[name] = result["metric"]
        return ever, at_end


@pytest.fixture(scope="module")
def prometheus(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Prometheus]:
    folder, port = tmp_path_factory.mktemp("prometheus"), free_port()
    (folder / "prometheus.yml").write_text("{}")
    words = ["prometheus", f"--web.listen-address=127.0.0.1:{port}", "--web.enable-remote-write-receiver"]
    # All cases stay in memory, because no block is ever complete.
    words += ["--storage.tsdb.min-block-duration=1y", "--storage.tsdb.retention.time=20y", "--log.level=warn"]
    with subprocess.Popen(words, cwd=folder) as process:
        try:
            server = Prometheus(port)
            until_blocking(lambda: server.ask("/-/ready"), lambda said: said[0] == 200, retry_on=(OSError,))
            yield server
        finally:
            process.kill()


def test_no_alert_fires_on_a_healthy_cluster(prometheus: Prometheus) -> None:
    assert prometheus.alerts({}) == (set(), {})


@pytest.mark.parametrize("fault", FAULTS)
def test_a_fault_fires_its_alert_alone(prometheus: Prometheus, fault: str) -> None:
    alert, changes = FAULTS[fault]
    name = f"Orchestra{alert}"
    ever, at_end = prometheus.alerts(changes)
    assert ever == set(at_end) == {name}
    assert set(re.findall(r"\$labels\.(\w+)", str(RULES[name]["annotations"]))) <= set(at_end[name])


@pytest.mark.parametrize("fault", REPAIRED)
def test_an_alert_ends_with_its_fault(prometheus: Prometheus, fault: str) -> None:
    alert, changes = REPAIRED[fault]
    assert prometheus.alerts(changes) == ({f"Orchestra{alert}"}, {})


def test_each_alert_has_a_fault() -> None:
    assert {f"Orchestra{alert}" for alert, _ in FAULTS.values()} == set(RULES)
    assert RULES_FILE.read_text().count("- alert:") == len(RULES)


@pytest.mark.parametrize("name", RULES)
def test_an_alert_has_a_severity_and_names_a_command_that_is_understood(name: str) -> None:
    rule = RULES[name]
    assert rule["labels"]["severity"] in ("critical", "warning", "info")
    assert rule["annotations"]["summary"].endswith(".")
    lines = re.findall(r"`orchestra (.*?)`", re.sub(r"{{.*?}}", "x", rule["annotations"]["description"]))
    assert lines
    for line in lines:
        command, rest = find_command(shlex.split(line))
        assert command.run or command.run_standalone, line
        parse((*command.flags, *GLOBAL_FLAGS), rest)
