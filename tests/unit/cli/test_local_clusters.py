"""Which cluster `down` chooses, what `up -d` remembers, and what `status` and a failed connection say."""

from pathlib import Path

import pytest

from orchestra.base.errors import OrchestraError
from orchestra.cli.config import ConnectionSettings
from orchestra.cli.local import cluster_flags
from orchestra.cli.local.starting import has_outdated_status
from orchestra.cli.main import parse_command_line
from orchestra.cli.no_cluster import LocalClusters, advice_lines
from orchestra.cli.verbs.down import choose_cluster, refuse_other_clusters
from orchestra.features.diagnosis.commands import print_status
from orchestra.hosts.local import records
from orchestra.hosts.local.records import ClusterRecord, default_data_dir
from orchestra.hosts.local.stopping import is_member_command, mounts_below
from orchestra.hosts.services.installed import installed_roles
from orchestra.pb import core
from orchestra.pb import insight_v1_pb2 as pb

HERE = ConnectionSettings("127.0.0.1:7070", "default", is_server_configured=False)
REMOTE = ConnectionSettings("192.0.2.1:7070", "default")


def record(data_dir: Path, port: int) -> ClusterRecord:
    return ClusterRecord("1/2/boot", data_dir, {"m1": f"127.0.0.1:{port}"}, {}, {}, False, True, 0.0)


def test_down_chooses_only_a_cluster_that_is_meant() -> None:
    reached = record(Path("/a"), 7070)
    other = record(Path("/b"), 8000)
    default = record(default_data_dir(), 9000)

    def chosen(local: LocalClusters, settings=HERE, is_named=False, deletes=False) -> ClusterRecord | None:
        return choose_cluster(local, settings, is_named=is_named, deletes=deletes)

    assert chosen(LocalClusters([default, other, reached])) == reached
    assert chosen(LocalClusters([other, default])) == default
    assert chosen(LocalClusters([other]), REMOTE) == other
    assert chosen(LocalClusters(killed=[other])) == other
    assert chosen(LocalClusters([default]), REMOTE, is_named=True) is None
    assert chosen(LocalClusters([default]), REMOTE, deletes=True) is None
    assert chosen(LocalClusters(killed=[other]), deletes=True) is None
    with pytest.raises(OrchestraError, match="down --data-dir=/b"):
        chosen(LocalClusters([other, record(Path("/c"), 8001)]))
    with pytest.raises(OrchestraError, match="several"):
        chosen(LocalClusters([other], stopped=default_data_dir()), deletes=True)


def test_down_says_what_to_use_for_other_clusters(tmp_path: Path) -> None:
    assert installed_roles(tmp_path) == []
    (tmp_path / "etc/systemd/system").mkdir(parents=True)
    (tmp_path / "etc/systemd/system/orchestra-master.service").touch()
    installed = LocalClusters(installed=installed_roles(tmp_path))
    with pytest.raises(OrchestraError, match=r"(?s)installed permanently.*compose down.*orchestra uninstall"):
        refuse_other_clusters(installed, HERE, is_named=False, deletes=False)
    with pytest.raises(OrchestraError, match=r"(?s)192\.0\.2\.1.*compose down.*fleet reset"):
        refuse_other_clusters(LocalClusters(), REMOTE, is_named=False, deletes=True)


@pytest.mark.parametrize(
    ("local", "advice"),
    [
        (LocalClusters(), "sudo orchestra install"),
        (LocalClusters(stopped=Path("/data")), "To start it again: orchestra up -d"),
        (LocalClusters([record(Path("/a"), 8000)]), "export ORCHESTRA_SERVER=127.0.0.1:8000"),
        (LocalClusters([record(Path("/a"), 7070)]), "logs are in /a"),
        (LocalClusters(installed=["master", "agent"]), "orchestra service start master"),
        (LocalClusters(installed=["agent"]), "masters are on other machines"),
    ],
)
def test_advice_fits_the_machine(local: LocalClusters, advice: str) -> None:
    assert advice in "\n".join(advice_lines(local, HERE.server))


def test_records_survive_damage_and_successors(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv(records.STATE_DIR_VARIABLE, str(tmp_path))
    saved = record(tmp_path / "a b", 7070)
    records.save_record(saved)
    (tmp_path / "running/empty.json").touch()
    records.remove_record(saved.data_dir, process="an earlier one")
    assert records.list_records() == [saved]
    assert not saved.is_running
    records.remove_record(saved.data_dir, saved.process)
    assert records.find_record(saved.data_dir) is None


def test_flags_are_remembered_with_their_values(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.chdir(tmp_path)
    line = (
        "up -d --agents 1 --insecure --node-eviction-grace=10m --registries=r.yaml --pod-cidr=a --pod-cidr=b"
    )
    cluster_flags.save_flags(tmp_path, cluster_flags.given_flags(parse_command_line(line.split()).session))
    saved = cluster_flags.saved_flags(tmp_path)
    options = cluster_flags.parse_flags(saved).options
    assert (options.agents, options.insecure, options.node_eviction_grace) == (1, True, 600)
    assert (options.registries, options.pod_cidr) == (str(tmp_path / "r.yaml"), ["a", "b"])
    assert cluster_flags.differing_flags({"masters": "1", "agents": "3"}, saved) == {"agents": "3"}
    (tmp_path / records.FLAGS_FILE).write_text('{"agents": "many"}')
    with pytest.raises(OrchestraError, match="delete it"):
        cluster_flags.saved_flags(tmp_path)


def test_a_pod_that_was_ready_in_the_last_run_does_not_count() -> None:
    container = {"ready": True, "state": {"running": {"startedAt": {"seconds": 100}}}}
    pod = core.Pod(
        status={"conditions": [{"type": "Ready", "status": "True"}], "containerStatuses": [container]}
    )
    assert has_outdated_status(pod, cluster_started_at=101.2)
    assert not has_outdated_status(pod, cluster_started_at=100.9)


def test_cleaning_up_keeps_to_the_data_directory() -> None:
    agent = ["python", "-m", "orchestra.cli.main", "agent", "--data-dir", "/data/n1", "--with-parent"]
    assert is_member_command(agent, Path("/data"), "agent")
    assert not is_member_command(agent, Path("/data"), "master")
    assert not is_member_command(agent, Path("/"), "agent")
    assert not is_member_command(agent[:-1], Path("/data"), "agent")
    mountinfo = b"1 0 8:1 / /my\\040data rw\n2 1 8:1 /photos /my\\040data/n1/x rw\n"
    assert mounts_below(Path("/my data"), mountinfo) == [Path("/my data/n1/x")]


@pytest.mark.parametrize(
    ("summary", "is_healthy"),
    [
        ({"nodes": {"WELL": 1}, "applications": {"WELL": 1, "IDLE": 1}}, True),
        ({"nodes": {"WELL": 1}, "problems": [{"state": pb.BUSY}]}, True),
        ({"hidden": ["nodes"], "applications": {"WELL": 1}}, True),
        ({"nodes": {"WELL": 1}, "problems": [{"state": pb.BAD}]}, False),
        ({"nodes": {"WELL": 1}, "applications": {"BUSY": 1}}, False),
        ({"hidden": ["nodes", "pods"]}, False),
    ],
)
def test_status_is_healthy_only_if_everything_is_ready(summary: dict, is_healthy: bool) -> None:
    assert print_status.verdict_of(pb.OverviewUpdate(summary=summary)).is_healthy is is_healthy


def test_status_shows_addresses_that_work_from_outside_first() -> None:
    def application(name: str, *addresses: str) -> dict:
        ref = {"kind": "Deployment", "namespace": "shop", "name": name}
        return {"key": name, "ref": ref, "state": pb.WELL, "status": "1 of 1 ready", "addresses": addresses}

    overview = pb.OverviewUpdate(
        nodes={"total": 1, "keys": ["n1"]},
        applications={"total": 5, "keys": ["web", "db"]},
        cards=[
            {"key": "n1", "state": pb.WELL, "addresses": ["fd00::1"]},
            application("web", "https://shop.example", "web.shop:80 (node port 30080)"),
            application("db", "db.shop:5432"),
        ],
    )
    _, web, database, more = print_status.application_lines(overview)
    assert web.endswith("https://shop.example  [fd00::1]:30080")
    assert database.endswith("db.shop:5432 (inside the cluster)")
    assert more.startswith("... and 3 more")
    overview.ClearField("nodes")
    assert print_status.application_lines(overview)[1].endswith(
        "https://shop.example  port 30080 of any node"
    )
