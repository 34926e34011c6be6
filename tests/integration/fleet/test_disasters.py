"""A fleet whose Mac is lost, whose router hands out new addresses, and which is restored elsewhere."""

import re
import shutil

import pytest

from tests.integration.fleet.laptop import INVENTORY, Laptop
from tests.integration.fleet.machines import Machines
from tests.integration.laptops.systems import MACOS
from tests.needs import needs_pod_network

pytestmark = [needs_pod_network, pytest.mark.timeout(1500)]

DATABASE = """
apiVersion: apps/v1
kind: StatefulSet
metadata: {name: db}
spec:
  serviceName: db
  selector: {matchLabels: {app: db}}
  template:
    metadata: {labels: {app: db}}
    spec:
      terminationGracePeriodSeconds: 1
      containers: [{name: db, image: "shop:1", volumeMounts: [{name: data, mountPath: /data}]}]
  volumeClaimTemplates:
  - metadata: {name: data}
    spec: {accessModes: [ReadWriteOnce], resources: {requests: {storage: 1Gi}}}
"""
RUNS = "orchestra rollout status statefulset/db --timeout=5m"


@pytest.mark.parametrize("master_count", [1, pytest.param(2, marks=pytest.mark.exhaustive)])
async def test_a_fleet_outlives_its_laptop_its_addresses_and_its_machines(tmp_path, master_count):
    with Machines(tmp_path, master_count + 1) as machines:
        *masters, worker = machines.names
        laptop = Laptop(tmp_path, machines, MACOS)
        hosts = [f"{{host: {name}, roles: [master]}}" for name in masters]
        hosts.append(f"{{host: {worker}, labels: {{a: b}}}}")
        (laptop.home / "fleet.yaml").write_text(INVENTORY % ", ".join(hosts))
        (laptop.home / "db.yaml").write_text(DATABASE)
        (laptop.home / "shop").mkdir()
        (laptop.home / "shop/main.py").write_text("import signal\nsignal.pause()\n")
        lost = re.search(r"user revoke (fleet-\S+)", await laptop.type("orchestra fleet up -f fleet.yaml"))[1]
        await laptop.type(f"orchestra push -q shop shop:1 && orchestra apply -f db.yaml && {RUNS}")
        await laptop.type("orchestra exec db-0 -- sh -c 'echo row >/data/rows'")

        # Another computer is told of one host, and keeps the settings that it finds.
        shutil.move(laptop.home / ".orchestra", laptop.home / "lost")
        said = await laptop.type("orchestra fleet up pi1")
        assert re.search("also has " + ", ".join(rf"{name} \(.*\)" for name in machines.names[1:]), said)
        assert "restarting" not in said
        assert "nothing is changed" in await laptop.type("orchestra fleet reset --yes", 1)
        await laptop.type(f"orchestra user revoke {lost}")
        assert "Unauthorized" in await laptop.type("ORCHESTRA_CONFIG=lost/config.yaml orchestra get nodes", 1)
        others = " ".join([*masters[1:], machines.address(worker)])
        assert "restarting" not in await laptop.type(f"orchestra fleet add {others}")

        # All addresses change. This computer knows the worker by its former one, and two masters swap theirs.
        first, second = (int(machines.address(name).rpartition(".")[2]) for name in ("pi1", "pi2"))
        machines.readdress("pi1", 200)
        if master_count == 2:
            machines.readdress("pi2", first)
            machines.readdress("pi1", second)
        said = await laptop.type(f"orchestra fleet up {machines.readdress(worker, 203)}")
        assert f"this is {worker}" in said
        assert len((await laptop.type("orchestra fleet status")).splitlines()) == 1 + len(machines.names)
        assert await laptop.type("orchestra exec db-0 -- cat /data/rows") == "row\n"
        assert await laptop.type("orchestra get nodes -l a=b -o name") == f"node/{worker}\n"

        await laptop.type("orchestra snapshot save home.snapshot --volumes")
        assert "have a cluster" in await laptop.type("orchestra fleet up --restore home.snapshot", 1)
        await laptop.type("orchestra fleet reset --yes --delete-data")
        # A restore deletes no files that it has not written.
        restore = "orchestra fleet up pi1 --restore home.snapshot"
        machines.run("pi1", "mkdir -p /var/lib/orchestra; touch /var/lib/orchestra/mine")
        assert "not empty" in await laptop.type(restore, 1)
        # This attempt fills the data directory, and then fails to write the master's settings.
        machines.run("pi1", "rm /var/lib/orchestra/mine; mkdir -p /etc/orchestra/master.yaml.new")
        await laptop.type(restore, 1)
        assert "master.keys" in machines.run("pi1", "ls /var/lib/orchestra")
        machines.run("pi1", "rmdir /etc/orchestra/master.yaml.new")
        said = await laptop.type(restore)
        assert "claim default/data-db-0 is restored on node pi1" in said
        # Containers also start once the copy of the backup, which the node has hidden from them, is gone.
        await laptop.type("orchestra run after --restart=Never -- true")
        await laptop.type("orchestra wait pod/after --for=jsonpath={.status.phase}=Succeeded --timeout=5m")
        await laptop.type(RUNS)
        assert await laptop.type("orchestra exec db-0 -- cat /data/rows") == "row\n"
        assert await laptop.type("orchestra get nodes -o name") == "node/pi1\n"
        assert "orchestra" not in machines.run("pi2", "ls /opt /etc /var/lib")
        assert "restore" not in machines.run("pi1", "ls /var/lib")
