"""`orchestra chaos` from a laptop, against a fleet whose three machines each run a master and an agent."""

import asyncio
import json
import socket

import pytest
import yaml

from tests.integration.fleet.laptop import ROOT, Laptop
from tests.integration.fleet.machines import Machines
from tests.needs import needs_pod_network
from tests.waiting import until

pytestmark = [needs_pod_network, pytest.mark.timeout(1500)]

# Far above the gaps that a busy machine causes. Each weak application is down until its node returns, or is
# checked by the length of its outage.
MAX_GAP = "20s"
SCENARIO = "probes: [%s]\nsteps: [%s]\nexpect: {longest-gap: %s}\n"


def application(name, replicas, *, claim=False):
    """The example's web server under another name."""
    text = (ROOT / "examples/web.yaml").read_text().replace(": web", f": {name}")
    deployment, service = yaml.safe_load_all(text.replace(", nodePort: 30080", ""))
    deployment["spec"]["replicas"] = replicas
    objects = [deployment, service]
    if claim:
        spec = {"accessModes": ["ReadWriteOnce"], "resources": {"requests": {"storage": "1Mi"}}}
        metadata = {"name": "data"}
        objects.append(
            {"apiVersion": "v1", "kind": "PersistentVolumeClaim", "metadata": metadata, "spec": spec}
        )
        pod = deployment["spec"]["template"]["spec"]
        pod["volumes"] = [{"name": "data", "persistentVolumeClaim": {"claimName": "data"}}]
        pod["containers"][0]["volumeMounts"] = [{"name": "data", "mountPath": "/mnt"}]
    return objects


async def deploy(laptop, *objects):
    (laptop.home / "apps.yaml").write_text(yaml.safe_dump_all(objects))
    await laptop.type("orchestra apply -f apps.yaml")
    await laptop.type("orchestra wait deployment --all --for=condition=Available --timeout=5m")


async def json_of(laptop, words, code=0):
    await laptop.type(f"orchestra chaos {words} -o json >result.json", code)
    return json.loads((laptop.home / "result.json").read_text())


async def active_faults(laptop):
    faults = (await json_of(laptop, "list"))["faults"]
    return [each for each in faults if each["state"] in ("STARTING", "ACTIVE")]


async def test_chaos_on_a_fleet(tmp_path):
    with Machines(tmp_path, 3) as machines:
        laptop = Laptop(tmp_path, machines)
        await laptop.type("orchestra fleet up pi1 pi2 pi3")
        await deploy(laptop, *application("sound", 3))
        await laptop.type("orchestra cordon pi1 pi3")
        await deploy(
            laptop,
            *application("single", 1),
            *application("stacked", 2),
            *application("stored", 1, claim=True),
        )
        await laptop.type("orchestra uncordon pi1 pi3")

        await check_refusals(laptop)
        await check_rehearsal(laptop)
        await check_scenarios(laptop)
        await check_endings(laptop, machines)


async def check_refusals(laptop):
    said = await laptop.type("orchestra chaos power-off pi2", 2)
    assert "power cut of node pi2 for 30 s" in said
    assert "add --yes" in said
    await laptop.type("orchestra user create ada >ada.yaml")
    await laptop.type("orchestra create clusterrolebinding ada --clusterrole=admin --user=ada")
    for words in ("power-off pi2 --yes", "rehearse --yes", "undo --all"):
        assert "Forbidden" in await laptop.type(f"ORCHESTRA_CONFIG=ada.yaml orchestra chaos {words}", 1)
    assert (await json_of(laptop, "list"))["faults"] == []


async def check_rehearsal(laptop):
    result = await json_of(laptop, f"rehearse --yes --max-gap={MAX_GAP}", 1)
    verdicts = {each["application"].rpartition("/")[2]: each for each in result["applications"]}
    assert {
        name: [weakness["code"] for weakness in each["weaknesses"]] for name, each in verdicts.items()
    } == {
        "sound": [],
        "single": ["one-replica"],
        "stacked": ["replicas-on-one-node"],
        "stored": ["local-volume"],
    }
    assert verdicts["sound"]["passed"]
    assert not verdicts["stored"]["passed"]
    turns = {each["node"]: each for each in result["nodes"]}
    assert [(each["skipped"], each["unrecovered"]) for each in turns.values()] == [("", {})] * 3
    seen = {key.rpartition("/")[2]: each for key, each in turns["pi2"]["applications"].items()}
    assert seen["stored"]["untilNodeReturned"]
    for name in ("single", "stacked"):
        assert seen[name]["measuredBy"] == f"http://{name}:80/ready"
        assert seen[name]["longestOutageSeconds"] > 1
        assert not seen[name]["untilNodeReturned"]


async def check_scenarios(laptop):
    steps = "{delay: pi1, by: 20ms, for: 3s, background: true}, {kill: random-node, for: 1s}"
    (laptop.home / "passes.yaml").write_text(SCENARIO % ("sound", steps, MAX_GAP))
    result = await json_of(laptop, "run passes.yaml --yes --seed=5")
    assert (result["seed"], len(result["faults"])) == (5, 2)
    assert result["probes"][0]["requests"] > 0

    (laptop.home / "fails.yaml").write_text(SCENARIO % ("stored", "{freeze: deploy/stored, for: 10m}", "2s"))
    said = await laptop.type("orchestra chaos run fails.yaml --yes", 1)
    assert "FAILED: service/stored: no request succeeded" in said
    assert "local volume" in said
    assert not await active_faults(laptop)


def answers(address):
    try:
        socket.create_connection((address, 7070), timeout=1).close()
    except OSError:
        return False
    return True


async def check_endings(laptop, machines):
    """SIGTERM undoes a fault at once. After SIGKILL, the machine ends it at its deadline."""

    async def signal_during(words, name, code):
        wait = "until grep -qs 'ends it sooner' said; do kill -0 $! || exit; sleep 0.1; done"
        line = f"rm -f said; orchestra chaos {words} --yes 2>said & {wait}; kill -{name} $!; wait $!"
        await laptop.type(line, code)

    await signal_during("delay pi3 --by=10ms --for=10m", "TERM", 143)
    assert not await active_faults(laptop)

    address = machines.address("pi3")
    # The command knows only the master that it cuts off.
    await signal_during(f"partition pi3 --for=8s --server={address}:7070", "KILL", 137)
    assert not answers(address)
    await until(lambda: asyncio.to_thread(answers, address))
    await laptop.type("orchestra wait node/pi3 --for=condition=Ready --timeout=5m")
    await until(lambda: active_faults(laptop), lambda faults: not faults)
