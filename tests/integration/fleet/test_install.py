"""`orchestra install` and `orchestra uninstall` as a person types them, on machines without systemd."""

import asyncio
import re
import shlex
import shutil
import subprocess
import sys
from pathlib import Path

import pytest

from orchestra.hosts.doctor.local_machine import local_facts
from orchestra.hosts.doctor.purpose import MachinePurpose
from orchestra.hosts.fleet.bundles.builder import BundleBuilder
from orchestra.hosts.fleet.removal import EMPTY_FOLDER
from scripts.installer.programs import TOOLS
from tests.images import busybox, registry
from tests.integration.fleet.laptop import Laptop, Terminal
from tests.integration.fleet.machines import Machines
from tests.integration.fleet.wheels import wheel_of
from tests.integration.secret_search import IN_HOME, SecretSearch, planting, write_inputs
from tests.needs import needs, needs_pod_network

pytestmark = [needs_pod_network, pytest.mark.timeout(1500)]

# Packing a bundle takes seconds, so the machines find one in the cache that the fleets' tests share.
CACHE = TOOLS / "laptops"
VARIABLES = (
    f"XDG_CACHE_HOME={CACHE} ORCHESTRA_DEBIAN_MIRROR=file:///nowhere ORCHESTRA_CONDA_CHANNEL=file:///nowhere"
)
ORCHESTRA = f"{VARIABLES} {Path(sys.executable).with_name('orchestra')}"
VOLUMES = "/var/lib/orchestra-agent/volumes"
OTHER_KUBECONFIG = """apiVersion: v1
kind: Config
current-context: work
clusters: [{name: work, cluster: {server: "https://work.invalid"}}]
contexts: [{name: work, context: {cluster: work}}]
"""
# The pod adds a line to a file in its volume at each start, and serves that file. After its stop signal it needs
# longer to exit than the 3 s that `orchestra agent --stop-pods` allows by default.
NOTES = """apiVersion: v1
kind: PersistentVolumeClaim
metadata: {name: notes}
spec: {accessModes: [ReadWriteOnce], resources: {requests: {storage: 1Mi}}}
---
apiVersion: v1
kind: Pod
metadata: {name: notes, labels: {app: notes}}
spec:
  containers:
  - name: main
    command: [sh, -c]
    args:
    - cd /notes; echo started >>starts; trap 'sleep 4; touch stopped; exit' TERM; python3 -m http.server 8080 & wait
    ports: [{containerPort: 8080}]
    volumeMounts: [{name: notes, mountPath: /notes}]
  volumes: [{name: notes, persistentVolumeClaim: {claimName: notes}}]
---
apiVersion: v1
kind: Service
metadata: {name: notes}
spec: {selector: {app: notes}, ports: [{port: 8080}]}
---
apiVersion: networking.k8s.io/v1
kind: Ingress
metadata: {name: notes}
spec: {defaultBackend: {service: {name: notes, port: {number: 8080}}}}
"""
CALL_API = """import os, ssl, urllib.request
context = ssl.create_default_context(cafile="/var/run/secrets/kubernetes.io/serviceaccount/ca.crt")
print(urllib.request.urlopen("https://kubernetes.default.svc/livez", timeout=2, context=context).status)"""


def unpack_version(terminal, wheel):
    """Returns the command `orchestra install` of another version."""
    terminal.root(f"{sys.executable} -m zipfile -e {wheel} /var/tmp/newer")
    return f"{VARIABLES} PYTHONPATH=/var/tmp/newer {sys.executable} -m orchestra install"


def join_string(said):
    return re.search(r"orc1\.\S+", said)[0]


def assert_ready(said):
    """The machine that runs the tests may lack a cgroup controller."""
    limitations = [each for each in re.findall("    - (.*)", said) if "limits of pods" not in each]
    assert not limitations
    assert re.search(r"  (ready|limited): ", said)
    assert "not tested" not in said
    assert "what is left" not in said


def assert_containers_find_no_secret(terminal, inputs, planted):
    inputs.mkdir()
    write_inputs(inputs, "/home/pi")
    terminal.root(f"cp -r {inputs} /var/tmp; {planting(['/var/tmp/inputs/control'])}")
    search = SecretSearch(terminal.root, "/var/tmp/inputs")
    search.start("search")
    state = ["/etc/orchestra", "/var/lib/orchestra", "/var/lib/orchestra-agent", "/var/lib/orchestra-restore"]
    later = [f"{folder}/later" for folder in (*state, "/root", "/home/new")]
    terminal.root(planting(later))
    real = terminal.root(
        "ls -d /etc/orchestra/* /var/lib/orchestra/master.keys /var/lib/orchestra-agent/identity/* "
        "/root/.kube/config /root/.orchestra/config.yaml"
    )
    trees = [*state, "/root/.ssh", "/root/.local", "/home/pi", "/home/new"]
    search.assert_finds_only_the_control("search", trees, [*planted, *later, *real.split()])
    terminal.root("orchestra delete pod search")


@pytest.fixture(autouse=True)
async def _cached_bundle(monkeypatch):
    monkeypatch.setenv("ORCHESTRA_CONDA_CHANNEL", "file:///nowhere")
    await BundleBuilder(cache=CACHE / "orchestra").for_host(local_facts(MachinePurpose()))


def test_emptying_a_folder_spares_mounts_and_kept_volumes(tmp_path):
    folder = tmp_path / "master"
    for name in ("wal", ".hidden", "agent/volumes/a", "age", "disks/my 1st"):
        (folder / name).mkdir(parents=True)
    (tmp_path / "photos").mkdir()
    (tmp_path / "photos/cat").touch()
    (folder / "link").symlink_to(tmp_path / "photos")
    (tmp_path / "agent").symlink_to(folder / "agent")
    mount_first = f'mount --bind "$1/../photos" "$1/disks/my 1st" || exit\n{EMPTY_FOLDER}'
    subprocess.run(
        ["unshare", "--mount", "sh", "-c", mount_first, "sh", folder, tmp_path / "agent/volumes/a"],
        check=True,
    )
    assert sorted(each.name for each in folder.iterdir()) == ["agent", "disks"]
    assert (tmp_path / "photos/cat").exists()


def check_upgrades_of_node(first, second, folder):
    """The node goes back from a version that reaches no master, and keeps one that works."""
    mute = {
        "orchestra_agent/masters/session/master_session.py": (
            "\nMasterSession.run = lambda self: asyncio.Event().wait()\n"
        )
    }
    broken = unpack_version(second, wheel_of(folder, "9.1", mute))
    said = second.root(f"{broken} --upgrade --timeout 20s", 1)
    assert re.search(r"is back on .*has not reached a master", said)
    second.root("rm -r /var/tmp/newer")
    newer = unpack_version(second, wheel_of(folder, "9.2"))
    assert "runs 9.2" in second.root(f"{newer} --upgrade --settle 1s && rm -r /var/tmp/newer")
    assert "9.2" in first.root("orchestra get node pi2")
    second.root("cd /opt/orchestra/current/bin && mv python away")
    assert "the checkout of 9.2" in second.root(f"{ORCHESTRA} install", 1)
    second.root("cd /opt/orchestra/current/bin && mv away python")


@needs("kubectl", "haproxy", "curl")
async def test_a_machine_becomes_a_cluster_takes_a_node_and_gives_both_up(tmp_path):
    with Machines(tmp_path, 2) as machines:
        first, second = (Terminal(machines, name) for name in machines.names)
        first.pi(f"mkdir .kube && echo {shlex.quote(OTHER_KUBECONFIG)} >.kube/config")
        said = first.pi(f"sudo {ORCHESTRA} install")
        assert "kubectl config use-context work" in said
        assert_ready(said)
        assert first.root("find /home/pi ! -user pi") == ""
        for home in ("/root", "/home/pi"):
            kubectl = (
                f"{shutil.which('kubectl')} --kubeconfig={home}/.kube/config --cache-dir={CACHE}/kubectl"
            )
            assert first.root(f"{kubectl} get nodes -o name") == "node/pi1\n"
        first.pi(f"echo {shlex.quote(NOTES)} | orchestra apply -f -")
        await first.until("curl -s http://127.0.0.1/starts", "started")

        join = f"{ORCHESTRA} install --join {join_string(said)}"
        assert "its own --name" in second.root(f"{join} --name pi1", 1)
        assert second.traces() == set()
        said = second.root(join)
        assert "is a node of the cluster" in said
        assert "only master of pi2" in first.root("orchestra uninstall --yes", 1)
        assert_ready(said)
        await first.until("orchestra image ls 2>&1 | grep -c orchestra-check", "0")
        assert "orchestra-check" not in first.root("orchestra get pods,services,pvc,pv -A")
        assert second.root("grep -rlF orc1. /etc/orchestra", 1) == ""
        check_upgrades_of_node(first, second, tmp_path)
        assert "orchestra delete node pi2" in second.root("orchestra uninstall --yes")
        assert second.traces() == set()
        first.pi("orchestra delete node pi2")

        said = first.root("orchestra uninstall --yes")
        (data,) = re.findall(r"the claim default/notes stays in (\S+)", said)
        assert first.root(f"cat {data}/starts {data}/stopped") == "started\n"
        # The kept volumes keep their format number.
        kept = ("/home/pi/.kube", VOLUMES, "/var/lib/orchestra-agent/format-")
        assert {each for each in first.traces() if not each.startswith(kept)} == {"/var/lib/orchestra-agent"}
        left = first.pi("cat .kube/config")
        assert "work.invalid" in left
        assert "orchestra" not in left


@needs("haproxy")
async def test_an_installation_keeps_its_variables_and_secrets_and_names_its_limitations(tmp_path):
    with Machines(tmp_path, 1) as machines:
        first = Terminal(machines, "pi1")
        first.root("rm $(which -a cron | head -n 1); mkdir -p /opt/tools; mv $(which nft) /opt/tools")
        first.root("! which cron crond nft")
        before = [f"{home}/{name}" for home in ("/root", "/home/pi") for name in IN_HOME]
        first.root(planting(before))
        proxy = "http://me:se$cret@127.0.0.1:9"
        said = first.root(f"PATH=$PATH:/opt/tools https_proxy='{proxy}' {ORCHESTRA} install")
        assert "installed, with limitations:" in said
        assert "ready:" not in said
        assert re.findall(r".*\bboot\b.*", said) == re.findall(".*- nothing starts it.*", said) != []
        assert "pod network" not in said
        assert "test pod," not in said
        assert not re.search(r"se(\$|%24)cret", said)
        first.pi("cat /etc/orchestra/environment", 1)
        variables = "tr '\\0' '\\n' </proc/$(orchestra service status agent --pid)/environ"
        assert "https_proxy=http://me:se%24cret@127.0.0.1:9\n" in first.root(variables)
        assert "proxy" not in first.root("orchestra run env --restart=Never --rm -i --command -- env").lower()
        assert_containers_find_no_secret(first, tmp_path / "inputs", before)

        first.root("orchestra create quota none -n kube-system --hard=pods=0")
        said = first.root(f"{ORCHESTRA} install")
        assert "restarting" not in said
        assert "persistent volumes are not tested" in said
        assert "orchestra-check" not in first.root("orchestra get pods,services,pvc -A; orchestra image ls")

        said = first.root(f"HTTPS_PROXY= {ORCHESTRA} install --set agent.network=host --settle=0s")
        assert "- it has no working pod network" in said
        assert "https_proxy" not in first.root(variables)


@pytest.mark.exhaustive
@needs("haproxy", "curl")
async def test_one_machine_is_repaired_moves_goes_offline_and_gets_its_data_back(tmp_path):
    with Machines(tmp_path, 1) as machines:
        first = Terminal(machines, "pi1")
        assert "sudo " in first.pi(f"{ORCHESTRA} install", 1)
        assert "incomplete" in first.root(f"{ORCHESTRA} install --join ''", 2)
        assert first.traces() == set()
        first.pi(f"sudo {ORCHESTRA} install --set agent.labels=place=kitchen")
        first.pi(f"echo {shlex.quote(NOTES)} | orchestra apply -f -")
        await first.until("curl -s http://127.0.0.1/starts", "started")

        first.root("echo 'node-lease: 5m' >>/etc/orchestra/master.yaml && orchestra service stop agent")
        first.root(
            "rm /etc/cron.d/orchestra-master /usr/local/bin/orchestra /opt/orchestra/current/bin/python"
        )
        first.root("rm -r /home/pi/.kube")
        assert "installed as pi1" in first.root(f"{ORCHESTRA} install --name other", 1)
        first.pi(f"sudo {ORCHESTRA} install")
        first.root("grep node-lease /etc/orchestra/master.yaml && test -e /home/pi/.kube/config")
        assert first.pi("orchestra get nodes -l place=kitchen -o name") == "node/pi1\n"
        assert "starting" not in first.pi("sudo ORCHESTRA_DEBIAN_MIRROR=file:///nowhere orchestra install")
        assert first.root("curl -s http://127.0.0.1/starts") == "started\n"

        call_api = f"orchestra exec notes -- /usr/bin/python3 -c {shlex.quote(CALL_API)}"
        address = machines.readdress("pi1", 77)
        await first.until("orchestra token create", f"@{address}:7070")
        await first.until("orchestra get nodes -o wide", address)
        await first.until(call_api, "200\n")

        # The machine boots with its cable unplugged.
        first.root("sed -i '2i ip address flush dev eth0' /usr/sbin/init")
        machines.power_off("pi1")
        await asyncio.to_thread(machines.power_on, "pi1")
        assert first.root("ip -o address show scope global dev eth0") == ""
        await first.until("curl -s http://127.0.0.1/starts", "started\nstarted\n")
        await first.until(call_api, "200\n")
        first.pi("orchestra run offline --restart=Never --attach --command -- true")
        first.root(f"ip address add {address}/24 dev eth0 && ip route add default via {machines.own_address}")
        await first.until("orchestra get nodes -o wide", address)

        newer = unpack_version(first, wheel_of(tmp_path, "9.1"))
        assert "with --upgrade" in first.root(newer)
        assert "runs 9.1" in first.root(f"{newer} --upgrade --settle 0s")
        assert "does not go back" in first.root(f"{ORCHESTRA} install --upgrade", 1)

        assert "add --yes" in first.root("orchestra uninstall", 2)
        first.root("orchestra create secret generic db --from-literal=password=kept")
        (restore,) = re.findall(r"`sudo (.*) NAMESPACE`", first.root("orchestra uninstall --yes"))
        assert "a new claim default/notes gets the data" in first.root(f"{ORCHESTRA} install --name renamed")
        first.root(f"{restore} default")
        assert first.root("orchestra get secret db -o jsonpath={.data.password} | base64 -d") == "kept"
        first.root(f"echo {shlex.quote(NOTES)} | orchestra apply -f -")
        await first.until("curl -s http://127.0.0.1/starts", "started\nstarted\nstarted\n")
        assert "default/notes stays" in first.root("orchestra fleet reset --yes")
        first.root(f"{ORCHESTRA} uninstall --delete-data --yes")
        first.root("rm -r /var/tmp/newer")
        assert not [each for each in first.traces() if "orch" in each or "kube" in each]


@pytest.mark.exhaustive
@needs("haproxy")
async def test_a_claim_waits_for_the_kept_volume_of_a_machine_that_joins_another_cluster(tmp_path):
    with Machines(tmp_path, 2) as machines:
        first, second = (Terminal(machines, name) for name in machines.names)
        apply = f"echo {shlex.quote(NOTES)} | orchestra apply -f -"
        starts = "orchestra exec notes -- cat /notes/starts"
        first.root(f"{ORCHESTRA} install && {apply}")
        await first.until(starts, "started")
        first.root("orchestra uninstall --yes")
        first.root(f"{ORCHESTRA} install --join {join_string(second.root(f'{ORCHESTRA} install'))}")
        second.root(apply)
        await second.until("orchestra status || true", "default/notes lacks its data")
        second.root(re.findall(r"`(orchestra patch pv [^`]*)`", second.root("orchestra status", 1))[0])
        await second.until(starts, "started\nstarted")


def fleet_command_on(first, machines):
    """Gives a machine's user a key for the others. Returns `orchestra fleet %s` as that user types it."""
    first.root(f"install -o pi -m 600 {machines.ssh_config.with_name('key')} /home/pi/key")
    first.pi("echo IdentityFile /home/pi/key >ssh_config")
    return f"{VARIABLES.replace(str(CACHE), '/home/pi/cache')} orchestra fleet %s --ssh-config ssh_config"


async def test_an_installed_machine_takes_a_second_master_and_manages_both_as_a_fleet(tmp_path):
    with Machines(tmp_path, 2) as machines:
        first, second = (Terminal(machines, name) for name in machines.names)
        first.pi(f"sudo {ORCHESTRA} install")
        second.root(f"{ORCHESTRA} install --join {first.pi('orchestra token create --role master')}")
        fleet = fleet_command_on(first, machines)
        assert "restarting" not in first.pi(fleet % "add pi2")
        assert first.pi(fleet % "status").count(" ok") == 2
        assert "node reboot pi1" in first.pi(fleet % "reboot pi1", 1)
        second.root("orchestra uninstall --yes")
        assert second.traces() == set()
        assert "pi2" not in first.root("orchestra member list; orchestra get nodes; orchestra user list")


@pytest.mark.exhaustive
async def test_an_installed_machine_grows_to_three_masters_that_a_fleet_manages(tmp_path):
    with Machines(tmp_path, 4) as machines:
        first, second, third, fourth = (Terminal(machines, name) for name in machines.names)
        node_string = join_string(first.pi(f"sudo {ORCHESTRA} install --set master.node-eviction-grace=30s"))
        fourth.root(f"{ORCHESTRA} install --join {node_string}")
        second.root(f"{ORCHESTRA} install --join {first.pi('orchestra token create --role master')}")

        fleet = fleet_command_on(first, machines)
        said = first.pi(fleet % "add pi3 --roles master,agent")
        assert "also has pi2" in said
        assert "restarting" not in first.pi(fleet % "add pi2 pi4")
        status = first.pi(fleet % "status")
        assert (status.count("follower"), status.count(" ok")) == (2, 4)
        assert "node reboot pi1" in first.pi(fleet % "reboot pi1", 1)
        wheel = wheel_of(tmp_path, "9.1")
        first.root(f"install -o pi {wheel} /home/pi")
        assert "runs 9.1" in fourth.root(f"{unpack_version(fourth, wheel)} --upgrade && rm -r /var/tmp/newer")
        said = first.pi(fleet % f"upgrade --to {wheel.name} --settle 0s")
        assert (said.count("runs 9.1"), said.count("already")) == (4, 1)
        assert "newer than this" in fourth.root(f"{ORCHESTRA} install")

        # From a laptop that has never seen the cluster.
        laptop = Laptop(tmp_path, machines)
        assert "restarting" not in await laptop.type("orchestra fleet up pi1 pi2 pi3 pi4")
        assert await laptop.releases() == dict.fromkeys(machines.names, "9.1")
        await laptop.type("orchestra fleet remove pi4")
        assert fourth.traces() == set()

        assert "Two masters are left" in first.root("orchestra uninstall --yes")
        assert not [each for each in first.traces() if not each.startswith("/home/pi/")]
        assert "pi1" not in second.root("orchestra member list; orchestra get nodes; orchestra user list")
        await laptop.type("orchestra fleet remove pi1 --force && orchestra fleet reset --yes")
        assert second.traces() == third.traces() == set()


async def test_a_compose_project_finds_its_volume_after_a_reinstallation(tmp_path):
    project = """name: shop
services:
  db:
    image: busybox
    restart: always
    command: [sh, -c, "trap 'sleep 4; echo saved >>/db/rows; echo saved >>/bound/rows; exit' TERM; sleep 1d & wait"]
    volumes: [KEY:/db, ./bound:/bound]
volumes: {KEY: {name: shop_old}}
"""
    with Machines(tmp_path, 1) as machines, registry(tmp_path, host=machines.own_address) as mirror:
        first = Terminal(machines, "pi1")
        mirror.push("library/busybox:latest", [busybox()], {})
        first.root(f"install -D -m 644 {mirror.mirrors} /etc/orchestra/registries.yaml && mkdir /srv/shop")
        compose = "cd /srv/shop && ORCHESTRA_BUILDER=none orchestra compose"
        for key, name in (("old", "pi1"), ("new", "renamed")):
            first.root(f"{ORCHESTRA} install --name {name} --set agent.data-dir=/var/lib/orchestra/node")
            if key == "old":
                first.root("orchestra create secret generic db --from-literal=password=kept")
            else:
                (store,) = first.root("ls /var/lib/orchestra/node/volumes/kept-cluster-*/*.snapshot").split()
                assert first.root(f"find {Path(store).parent} -perm /077") == ""
                first.root(f"orchestra snapshot restore-namespace {store} default")
                assert (
                    first.root("orchestra get secret db -o jsonpath={.data.password} | base64 -d") == "kept"
                )
            first.root(f"echo {shlex.quote(project.replace('KEY', key))} >/srv/shop/compose.yaml")
            first.root(f"{compose} up -d")
            assert "unlimited-size" in first.root("orchestra status && orchestra get pv -o yaml")
            # The pods outlive their agent, and still get their stop signal.
            said = first.root("orchestra service stop agent && orchestra uninstall --yes")
            assert "--set agent.data-dir=/var/lib/orchestra/node" in said
        (data,) = re.findall(r"the claim shop/\S+ stays in (\S+)", said)
        assert first.root(f"cat {data}/rows /srv/shop/bound/rows") == "saved\n" * 4
