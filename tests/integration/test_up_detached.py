"""`orchestra up -d`, `status` and `down`, as typed."""

import json
import os
import signal
import subprocess
import sys
import urllib.request
from collections.abc import Iterator
from pathlib import Path

import pytest

from orchestra.base.errors import OrchestraError
from orchestra.hosts.local.records import has_cluster
from orchestra.hosts.local.stopping import delete_data
from orchestra.hosts.services.state import is_alive, pid_of
from tests.integration.clusters import PATIENT
from tests.integration.local_user import User
from tests.needs import needs, needs_root

# The clusters use the default port, so the file needs a network namespace of its own.
pytestmark = [needs_root, needs("ip", "nft", "newuidmap", "slirp4netns")]

# Serves its volume over HTTP, after it has added a line to a file there. Like a database, it is slow to stop.
JOURNAL = """
apiVersion: v1
kind: PersistentVolumeClaim
metadata: {name: journal}
spec: {accessModes: [ReadWriteOnce], resources: {requests: {storage: 1Mi}}}
---
apiVersion: apps/v1
kind: Deployment
metadata: {name: journal}
spec:
  selector: {matchLabels: {app: journal}}
  template:
    metadata: {labels: {app: journal}}
    spec:
      volumes: [{name: data, persistentVolumeClaim: {claimName: journal}}]
      containers:
      - name: main
        command: [sh, -c]
        args:
        - cd $VOLUME_DATA; echo started >> starts; trap 'sleep 4; touch stopped; exit' TERM;
          python3 -S -m http.server $PORT & wait
        ports: [{containerPort: 8080}]
        volumeMounts: [{name: data, mountPath: /mnt}]
        readinessProbe: {tcpSocket: {port: 8080}, periodSeconds: 1}
---
apiVersion: v1
kind: Service
metadata: {name: journal}
spec: {type: NodePort, selector: {app: journal}, ports: [{port: 80, targetPort: 8080, nodePort: 30080}]}
"""


def pod(name: str, *command: str) -> str:
    spec = {"terminationGracePeriodSeconds": 1, "containers": [{"name": "main", "command": command}]}
    return json.dumps({"apiVersion": "v1", "kind": "Pod", "metadata": {"name": name}, "spec": spec})


@pytest.fixture
def user(tmp_path: Path, request: pytest.FixtureRequest) -> Iterator[User]:
    typing = User(tmp_path, getattr(request, "param", "root"))
    yield typing
    for record in typing.records():
        typing.type(f"down --data-dir={record['data_dir']}")


def starts_of_journal(said: str) -> int:
    url = said.partition("journal answers at")[2].split()[0]
    with urllib.request.build_opener(urllib.request.ProxyHandler({})).open(f"{url}/starts") as answer:
        return len(answer.readlines())


@pytest.mark.parametrize(
    "user", ["nobody", pytest.param("root", marks=pytest.mark.exhaustive)], indirect=True
)
def test_a_detached_cluster_comes_back_with_its_data(user: User) -> None:
    assert "runs in the background" in user.type(f"up -d --agents=1 {PATIENT}")
    said = user.type("up -d --localhost=false -f -", stdin=JOURNAL)
    assert "runs already" in said
    assert starts_of_journal(said) == 1
    status = user.type("status")
    assert "deployment/journal   1 of 1 ready   127.77." in status
    processes = user.processes()

    assert f"kept in {user.data_dir}" in user.type("down")
    assert not any(map(is_alive, processes))
    assert list(user.data_dir.glob("n1/volumes/*/data/stopped"))

    said = user.type("up -d")
    assert "1 master and 1 agent," in said
    assert starts_of_journal(said) == 2
    assert "Deleted" in user.type("down --delete-data")
    assert not user.data_dir.exists()


def test_down_cleans_up_after_a_killed_cluster(user: User) -> None:
    interfaces = subprocess.check_output(["ip", "-brief", "link"])
    with user.start(f"up --agents=1 {PATIENT} -f -") as up:
        up.stdin.write(pod("sleeper", "sleep", "1000"))
        up.stdin.close()
        assert any("until Ctrl-C" in line for line in up.stdout)
        processes = user.processes()
        # The pod and its parent, the spawner, survive this. The master is left unable to exit by itself.
        for process in processes:
            words = Path(f"/proc/{pid_of(process)}/cmdline").read_text().split("\0")
            if "agent" in words or "master" in words:
                os.kill(pid_of(process), signal.SIGSTOP)
            if "agent" in words:
                agent = pid_of(process)
        up.kill()
    os.kill(agent, signal.SIGKILL)
    assert any(map(is_alive, processes))

    assert "had been killed" in user.type("down")
    assert not any(map(is_alive, processes))
    assert subprocess.check_output(["ip", "-brief", "link"]) == interfaces
    assert list(user.home.glob("orchestra-up-*")) == user.records() == []


def test_only_the_files_of_a_cluster_are_deleted(tmp_path: Path) -> None:
    def create(*names: str) -> None:
        for name in names:
            (tmp_path / name).parent.mkdir(exist_ok=True)
            (tmp_path / name).touch()

    create("m1/weights", "m1.log", "m2/weights", "m2.log", "n64.log", "lock")
    assert not has_cluster(tmp_path)
    create("m1/identity.json", "n1/agent.lock", "n1.log", "disk/agent.lock", "n2.log")
    assert has_cluster(tmp_path)
    (tmp_path / "n2").symlink_to("disk")
    with pytest.raises(OrchestraError, match=r"nothing is deleted.*n2 is a symbolic link"):
        delete_data(tmp_path)
    (tmp_path / "n2").unlink()
    assert delete_data(tmp_path) == ["disk", "m2", "m2.log", "n2.log", "n64.log"]


@pytest.mark.exhaustive
def test_down_stops_a_foreground_cluster_and_deletes_only_its_files(user: User) -> None:
    (user.home / "mine").mkdir()
    (user.home / "mine/config.yaml").write_text("mine")
    assert "has no cluster" in user.type("down --data-dir=mine --delete-data", code=1)
    with user.start("up --agents=0 --data-dir=mine") as up:
        assert any("for kubectl" in line for line in up.stdout)
        assert "has no node" in user.type("status", code=1)
        assert "no cluster of `orchestra up` runs at" in user.type("down --server=127.0.0.1:1", code=1)
        assert "still there: config.yaml" in user.type("down --delete-data")
        assert "stopped" in up.stdout.read()
    assert up.returncode == 0
    assert os.listdir(user.home / "mine") == ["config.yaml"]
    assert "orchestra up -d" in user.type("status", code=3)


@pytest.mark.exhaustive
def test_failures_give_their_reason(user: User) -> None:
    said = user.type("up -d --agents=1 --capacity=much", code=1)
    assert "--capacity takes KEY=VALUE" in said
    assert "the agent n1 does not start" in said
    said = user.type(f"up -d --agents=1 {PATIENT} --timeout=3s -f -", stdin=pod("typo", "sleeep"), code=1)
    assert "pod/typo is not ready" in said
    assert "sleeep" in said
    assert "The cluster keeps running" in said
    assert "Problem: pod/typo in default" in user.type("status", code=1)
    assert "was not started with --agents=2" in user.type("up -d --agents=2", code=2)
    assert "port 7070 on 127.0.0.1 is taken" in user.type("up -d --data-dir=other --port=7070", code=1)
    user.type("down")

    assert "has a cluster of 1 master" in user.type("up -d --masters=3", code=1)
    assert "pod/typo in the namespace default is not ready" in user.type("up -d --timeout=1s", code=1)


@pytest.mark.exhaustive
def test_concurrent_starts_share_one_cluster(user: User) -> None:
    with user.start("up -d --agents=0") as first, user.start("up -d --agents=0") as second:
        outputs = [each.communicate()[0] for each in (first, second)]
    assert (first.returncode, second.returncode) == (0, 0), outputs
    assert sum("runs already" in said for said in outputs) == 1


def test_a_command_gets_a_cluster_on_demand(user: User) -> None:
    program = """
import asyncio
from orchestra.cli.local.on_demand import ensure_cluster
from orchestra.cli.main import parse_command_line

async def main():
    session = parse_command_line(["get", "nodes"]).session
    started = [await ensure_cluster(session), await ensure_cluster(session)]
    print(started, [node.metadata.name for node in await session.client.list("nodes")])
    await session.close()

asyncio.run(main())
"""
    environment = os.environ | {"ORCHESTRA_STATE_DIR": str(user.data_dir.parent)}
    said = subprocess.check_output([sys.executable, "-P", "-c", program], env=environment, text=True)
    assert said.endswith("[True, False] ['n1']\n")
