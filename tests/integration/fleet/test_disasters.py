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


async def test_a_fleet_outlives_its_laptop_its_addresses_and_its_machines(tmp_path):
    with Machines(tmp_path, 3) as machines:
        laptop = Laptop(tmp_path, machines, MACOS)
        hosts = "{host: pi1, roles: [master]}, {host: pi2, roles: [master]}, {host: pi3, labels: {a: b}}"
        (laptop.home / "fleet.yaml").write_text(INVENTORY % hosts)
        (laptop.home / "db.yaml").write_text(DATABASE)
        (laptop.home / "shop").mkdir()
        (laptop.home / "shop/main.py").write_text("import signal\nsignal.pause()\n")
        lost = re.search(r"user revoke (fleet-\S+)", await laptop.type("orchestra fleet up -f fleet.yaml"))[1]
        await laptop.type(f"orchestra push -q shop shop:1 && orchestra apply -f db.yaml && {RUNS}")
        await laptop.type("orchestra exec db-0 -- sh -c 'echo row >/data/rows'")

        # Another computer is told of one host, and keeps the settings that it finds.
        shutil.move(laptop.home / ".orchestra", laptop.home / "lost")
        said = await laptop.type("orchestra fleet up pi1")
        assert re.search(r"also has pi2 \(.*\), pi3 \(", said)
        assert "restarting" not in said
        assert "nothing is changed" in await laptop.type("orchestra fleet reset --yes", 1)
        await laptop.type(f"orchestra user revoke {lost}")
        assert "Unauthorized" in await laptop.type("ORCHESTRA_CONFIG=lost/config.yaml orchestra get nodes", 1)
        assert "restarting" not in await laptop.type(f"orchestra fleet add pi2 {machines.address('pi3')}")

        # All addresses change. This computer knows pi3 by its former one, and two masters swap theirs.
        first, second = (int(machines.address(name).rpartition(".")[2]) for name in ("pi1", "pi2"))
        for name, number in (("pi1", 200), ("pi2", first), ("pi1", second)):
            machines.readdress(name, number)
        said = await laptop.type(f"orchestra fleet up {machines.readdress('pi3', 203)}")
        assert "this is pi3" in said
        assert len((await laptop.type("orchestra fleet status")).splitlines()) == 4
        assert await laptop.type("orchestra exec db-0 -- cat /data/rows") == "row\n"
        assert await laptop.type("orchestra get nodes -l a=b -o name") == "node/pi3\n"

        await laptop.type("orchestra snapshot save home.snapshot --volumes")
        assert "have a cluster" in await laptop.type("orchestra fleet up --restore home.snapshot", 1)
        await laptop.type("orchestra fleet reset --yes --delete-data")
        said = await laptop.type("orchestra fleet up pi1 --restore home.snapshot")
        assert "claim default/data-db-0 is restored on node pi1" in said
        # Containers also start once the copy of the backup, which the node has hidden from them, is gone.
        await laptop.type("orchestra run after --restart=Never -- true")
        await laptop.type("orchestra wait pod/after --for=jsonpath={.status.phase}=Succeeded --timeout=5m")
        await laptop.type(RUNS)
        assert await laptop.type("orchestra exec db-0 -- cat /data/rows") == "row\n"
        assert await laptop.type("orchestra get nodes -o name") == "node/pi1\n"
        assert "orchestra" not in machines.run("pi2", "ls /opt /etc /var/lib")
        assert "restore" not in machines.run("pi1", "ls /var/lib")
