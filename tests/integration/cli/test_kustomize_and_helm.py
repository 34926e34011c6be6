"""Kustomizations and charts on the command line, with the real kubectl and helm."""

import json
import os
import subprocess
import sys
from collections.abc import Iterator
from pathlib import Path

import pytest

from orchestra.hosts.local.addresses import free_port
from orchestra.objects.exposure.verdicts import EXPOSURE
from tests.integration.clusters import PATIENT
from tests.needs import needs
from tests.waiting import DEADLINE_SECONDS

pytestmark = needs("kubectl", "helm")

FILES = {
    "base/kustomization.yaml": "namePrefix: my-\nresources: [settings.yaml]",
    "base/settings.yaml": "{apiVersion: v1, kind: ConfigMap, metadata: {name: settings}}",
    "chart/Chart.yaml": "{apiVersion: v2, name: sleeper, version: 1.0.0}",
    "chart/templates/deployment.yaml": """
apiVersion: apps/v1
kind: Deployment
metadata:
  name: {{ .Release.Name }}
spec:
  selector: {matchLabels: {app: sleeper}}
  template:
    metadata: {labels: {app: sleeper}}
    spec: {containers: [{name: main, image: ignored, command: [sleep, "1000"]}]}
""",
}


def orchestra(home: Path, line: str, *, code: int = 0, **variables: str) -> str:
    environment = os.environ | {"HOME": str(home), "ORCHESTRA_STATE_DIR": str(home / "state")} | variables
    done = subprocess.run(
        [Path(sys.executable).with_name("orchestra"), *line.split()],
        cwd=home, env=environment, capture_output=True, text=True, check=False, timeout=2 * DEADLINE_SECONDS,
    )  # fmt: skip
    assert done.returncode == code, done.stdout + done.stderr
    return done.stdout + done.stderr


@pytest.fixture
def home(tmp_path: Path) -> Iterator[Path]:
    for name, text in FILES.items():
        (tmp_path / name).parent.mkdir(parents=True, exist_ok=True)
        (tmp_path / name).write_text(text)
    yield tmp_path
    if (tmp_path / "state").exists():
        orchestra(tmp_path, "down")


def test_up_and_apply_make_a_release(home: Path) -> None:
    port = free_port()
    said = orchestra(home, f"up -d --agents=1 --images=ignore --port={port} {PATIENT} base chart")
    assert "configmap/my-settings created" in said
    assert "deployment/sleeper: 1 of 1 available" in said

    subprocess.run(["helm", "package", "chart"], cwd=home, check=True, capture_output=True)
    # helm's own variables must not lead it to another cluster.
    said = orchestra(home, f"apply sleeper-1.0.0.tgz --wait -s 127.0.0.1:{port}", HELM_KUBECONTEXT="other")
    assert "REVISION: 2" in said
    assert not (home / ".kube/config").exists()


def test_private_outlasts_what_helm_does(home: Path) -> None:
    def helm(line: str) -> None:
        environment = os.environ | {"HOME": str(home), "KUBECONFIG": str(home / ".kube/config")}
        subprocess.run(["helm", *line.split()], cwd=home, env=environment, check=True)

    (home / "chart/templates/deployment.yaml").unlink()
    (home / "chart/templates/service.yaml").write_text(
        "{apiVersion: v1, kind: Service, metadata: {name: web}, spec: {type: NodePort, ports: [{port: 80}]}}"
    )
    port = free_port()
    server = f"-s 127.0.0.1:{port}"
    orchestra(home, f"up -d --agents=1 --images=ignore --port={port} {PATIENT}")
    orchestra(home, f"config kubeconfig {server}")
    helm("install web chart")
    orchestra(home, f"exposure private service/web {server}")
    for lines in (
        ["upgrade web chart"],
        ["upgrade web chart --server-side=false --force-replace"],
        ["uninstall web", "install web chart"],
        ["upgrade web chart"],
    ):
        for line in lines:
            helm(line)
        service = json.loads(orchestra(home, f"get service web -o json {server}"))
        assert service["metadata"]["annotations"][EXPOSURE] == "private", lines


def test_a_kustomization_is_built(home: Path) -> None:
    made = json.loads(orchestra(home, "create -k base --dry-run=client -o json"))
    assert made["metadata"]["name"] == "my-settings"


@pytest.mark.exhaustive
def test_broken_sources_start_no_cluster(home: Path) -> None:
    (home / "base/settings.yaml").unlink()
    assert "settings.yaml" in orchestra(home, "up -d -k base", code=1)
    (home / "other.tgz").write_text("no archive")
    assert "helm cannot read the chart other.tgz" in orchestra(home, "up -d other.tgz", code=1)
    assert not (home / "state").exists()
