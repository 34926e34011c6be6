"""What `orchestra why` answers. Its advice is typed, and the real controllers and scheduler must then agree."""

import asyncio
import json
import sys
from contextlib import asynccontextmanager

import pytest
import yaml

from orchestra.client.credentials import NO_CREDENTIALS
from orchestra.objects.kinds import EVENT, NODE, POD
from orchestra.objects.pods.placement import unscheduled_message
from orchestra.objects.pods.readiness import is_ready
from orchestra.pb import agent_v1_pb2 as wire
from scripts.harness.simulated.agents import SimulatedAgent
from tests.integration import test_agent as agents
from tests.integration.access.secure_master import secure_master
from tests.integration.api_master import serving
from tests.integration.clusters import PATIENT
from tests.needs import needs_root
from tests.waiting import until


class Pi(SimulatedAgent):
    def register(self):
        found = super().register()
        for resource, amount in {"cpu": "2", "memory": "1Gi", "ephemeral-storage": "10Gi"}.items():
            found.capacity[resource].string = found.allocatable[resource].string = amount
        return found

    def open_stream(self, order, stub):
        """Answers a request for measurements: each pod has used 90Mi."""
        pods = [{"uid": uid, "usage": {"memory_peak_bytes": 90 << 20}} for uid in self.pods.running]
        self.tasks.create_task(self._push(stub, wire.UsageReport(id=order.measure.id, pods=pods)))

    async def _push(self, stub, report):
        await stub.PushUsage(report)


@asynccontextmanager
async def three_nodes(folder):
    async with secure_master(folder / "master", PATIENT) as master, asyncio.TaskGroup() as tasks:
        running = []
        for number in (1, 2, 3):
            agent = Pi(f"pi{number}", f"192.0.2.{number}", master.address)
            agent.tasks = tasks
            await agent.join(master.channel(NO_CREDENTIALS))
            running.append(tasks.create_task(agent.run()))
        await until(
            lambda: master.owner.list(NODE),
            lambda found: sum(is_ready(node) and not node.spec.taints for node in found.items) == 3,
        )
        master.folder = folder
        yield master
        for task in running:
            task.cancel()


@pytest.fixture
async def master(tmp_path):
    async with three_nodes(tmp_path) as made:
        yield made


def pod_spec(memory="", **fields):
    container = {
        "name": "app",
        "image": "app",
        "resources": {"requests": {"memory": memory} if memory else {}},
    }
    return {"containers": [container], **fields}


def workload(name, spec, kind="Deployment", **fields):
    labels = {"app": name}
    template = {"metadata": {"labels": labels}, "spec": spec}
    body = {"selector": {"matchLabels": labels}, "template": template, **fields}
    return {"apiVersion": "apps/v1", "kind": kind, "metadata": {"name": name}, "spec": body}


def bare(name, spec):
    return {
        "apiVersion": "v1",
        "kind": "Pod",
        "metadata": {"name": name, "labels": {"app": name}},
        "spec": spec,
    }


def apart(name):
    term = {"topologyKey": "kubernetes.io/hostname", "labelSelector": {"matchLabels": {"app": name}}}
    return {"podAntiAffinity": {"requiredDuringSchedulingIgnoredDuringExecution": [term]}}


def written(master, *manifests):
    path = master.folder / "app.yaml"
    path.write_text(yaml.safe_dump_all(manifests))
    return path


async def until_pods(master, name, holds):
    found = await until(
        lambda: master.owner.list(POD, "default", labels=f"app={name}"), lambda f: holds(f.items)
    )
    return found.items


async def stuck(master, name, placed=0):
    """Waits until a pod of an application has no node, and `placed` others are ready."""
    pods = await until_pods(
        master, name, lambda pods: any(map(unscheduled_message, pods)) and sum(map(is_ready, pods)) == placed
    )
    return next(pod for pod in pods if unscheduled_message(pod))


async def why(master, line, code=3):
    found, out, err = await master.run(f"why {line}")
    print(f"$ orchestra why {line}\n{out}{err}")
    assert (found, err) == (code, "")
    return out


async def follow_advice(master, target, replicas, expected, number=0):
    """Types the commands of an advice, and waits until all pods run."""
    (item,) = json.loads((await master.run(f"why {target} -o json"))[1])["items"]
    advice = item["advice"][number]
    assert expected in advice["text"]
    assert advice["commands"]
    for command in advice["commands"]:
        code, _, err = await master.run(command.removeprefix("orchestra "))
        assert code == 0, err
    if not target.startswith("pod/"):
        assert (await master.run(f"rollout status {target} --timeout=60s"))[0] == 0
    name = target.partition("/")[2]
    await until_pods(master, name, lambda pods: len(pods) == replicas and all(map(is_ready, pods)))
    await why(master, target, 0)
    await master.good(f"delete {target}")
    await until_pods(master, name, lambda pods: not pods)


async def test_advice_for_room_taints_and_labels_helps(master):
    await master.good(f"apply -f {written(master, workload('web', pod_spec('600Mi'), replicas=4))}")
    await stuck(master, "web", 3)
    out = await why(master, "deploy/web")
    assert "deployment/web wants 4 pods: 3 are on pi1, pi2 and pi3; 1 gets no node." in out
    assert "lacks 176Mi of memory (424Mi of 1Gi free)" in out
    assert "the pod asks 600Mi, and its 3 running replicas have used at most 90Mi." in out
    assert "orchestra scale deployment/web --replicas=3 --server=" in out
    await master.good("autoscale deployment web --min=4 --max=4 --memory=1Gi")
    assert "orchestra scale" not in await why(master, "deploy/web")
    await follow_advice(master, "deploy/web", 4, "memory request from 600Mi to")

    await master.good("cordon pi1")
    await master.good("label node pi1 pi2 disk=ssd")
    await master.good("label node pi3 disk=hdd")
    for number, expected in enumerate(("Tolerate gpu=yes:NoSchedule", "Remove the taint", "Uncordon pi1")):
        await master.good("taint node pi2 gpu=yes:NoSchedule --overwrite")
        await master.good(
            f"apply -f {written(master, workload('db', pod_spec(nodeSelector={'disk': 'ssd'})))}"
        )
        await stuck(master, "db")
        out = await why(master, "deploy/db")
        assert ["pi1", "is", "cordoned"] in map(str.split, out.splitlines())
        assert "has disk=hdd, and the pod wants disk=ssd" in out
        await follow_advice(master, "deploy/db", 1, expected, (number + 1) % 3)


async def test_advice_for_rules_between_pods_helps(master):
    await master.good(
        f"apply -f {written(master, workload('web', pod_spec(affinity=apart('web')), replicas=3))}"
    )
    await until_pods(master, "web", lambda pods: sum(map(is_ready, pods)) == 3)
    # The manifest's rollout would get stuck, and `why` knows that before it is applied.
    changed = written(master, workload("web", pod_spec("1Mi", affinity=apart("web")), replicas=3))
    assert "Set maxUnavailable to 1" in await why(master, f"-f {changed}")
    await master.good(f"apply -f {changed}")
    await stuck(master, "web", 3)
    code, out, err = await master.run("rollout status deploy/web --timeout=0.01s")
    assert (code, "orchestra patch deployment/web" in err, "gets no node" in out) == (1, True, False)
    assert "which the pod's anti-affinity to app=web rules out" in await why(master, "deploy/web")
    await follow_advice(master, "deploy/web", 3, "Set maxUnavailable to 1")

    await master.good(
        f"apply -f {written(master, workload('web', pod_spec(affinity=apart('web')), replicas=4))}"
    )
    await stuck(master, "web", 3)
    await follow_advice(master, "deploy/web", 4, "preferred instead of required, and set maxUnavailable to 2")

    await master.good("label node pi1 pi2 zone=a")
    await master.good("label node pi3 zone=b")
    await master.good("taint node pi3 node.kubernetes.io/out-of-order:NoSchedule")
    spread = {"topologyKey": "zone", "maxSkew": 1, "whenUnsatisfiable": "DoNotSchedule"}
    spread["labelSelector"] = {"matchLabels": {"app": "db"}}
    spec = pod_spec(topologySpreadConstraints=[spread])
    spec["topologySpreadConstraints"].append(spread | {"whenUnsatisfiable": "ScheduleAnyway"})
    await master.good(f"apply -f {written(master, workload('db', spec, 'StatefulSet', replicas=3))}")
    await stuck(master, "db", 1)
    assert "has 1 matching pod (db-0) in its domain zone=a, against 0" in await why(master, "sts/db")
    await follow_advice(master, "sts/db", 3, "ScheduleAnyway")


async def test_single_pods_and_daemons(master):
    await master.good(
        f"apply -f {written(master, bare('gated', pod_spec(schedulingGates=[{'name': 'a.b/c'}])))}"
    )
    assert "The pod waits for the scheduling gate a.b/c." in await why(master, "gated")
    await follow_advice(master, "pod/gated", 1, "Remove the scheduling gates")

    await master.good(f"apply -f {written(master, bare('foreign', pod_spec(schedulerName='other')))}")
    assert 'The pod waits for the scheduler "other".' in await why(master, "foreign", 3)

    await master.good(f"apply -f {written(master, bare('big', pod_spec('1100Mi')))}")
    await stuck(master, "big")
    code, out, err = await master.run("describe pod big")
    assert (code, "gets no node" in out) == (0, False)
    assert "pod/big gets no node: pi1 lacks 76Mi of memory (1Gi of 1Gi free); the pod asks 1100Mi." in err
    await follow_advice(master, "pod/big", 1, "from 1100Mi to 1Gi")

    await master.good(f"apply -f {written(master, bare('hog', pod_spec('900Mi', nodeName='pi2')))}")
    await master.good("taint node pi3 gpu:NoSchedule")
    await master.good(f"apply -f {written(master, workload('logs', pod_spec('200Mi'), 'DaemonSet'))}")
    await stuck(master, "logs", 1)
    out = await why(master, "ds/logs")
    assert "pi2    lacks 76Mi" in out
    assert "pi3    has the taint gpu:NoSchedule" in out
    assert "Above 0 it could evict hog from pi2." in out
    assert "pod/hog runs on pi2." in await why(master, "hog", 0)
    assert "orchestra set resources daemonset/logs --requests=memory=124Mi" in out
    await follow_advice(
        master, "ds/logs", 2, "hog on pi2, which has used at most 90Mi, from 900Mi to 824Mi", 1
    )


async def test_a_manifest_gets_admission_and_changes_nothing(master):
    limits = {"limits": [{"type": "Container", "defaultRequest": {"memory": "400Mi"}}]}
    ranged = {"apiVersion": "v1", "kind": "LimitRange", "metadata": {"name": "usual"}, "spec": limits}
    manifests = ranged, workload("web", pod_spec(), replicas=4), workload("api", pod_spec(), replicas=3)
    for is_applied in (False, True):
        out = await why(master, f"-f {written(master, *manifests)}")
        assert "deployment/api wants 3 pods: 2 would go to" in out
        assert ("limitrange/usual is not applied yet" in out) != is_applied
        await master.good(f"apply -f {written(master, ranged)}")

    await master.good("create quota small --hard=pods=2")
    assert "exceeded quota: small" in await why(master, f"-f {written(master, manifests[1])}")
    await master.good("delete quota small")
    path = written(master, bare("p", pod_spec(priorityClassName="missing")))
    assert "no PriorityClass with name missing" in await why(master, f"-f {path}")

    claim = {"accessModes": ["ReadWriteOnce"], "resources": {"requests": {"storage": "1Gi"}}}
    templates = [{"metadata": {"name": "data"}, "spec": claim}]
    path = written(
        master, workload("db", pod_spec(), "StatefulSet", replicas=2, volumeClaimTemplates=templates)
    )
    assert "2 would go to" in await why(master, f"-f {path}", 0)
    claim["resources"]["requests"]["storage"] = "11Gi"
    path = written(master, workload("db", pod_spec(), "StatefulSet", volumeClaimTemplates=templates))
    assert "lacks 1Gi of disk space for new volumes (10Gi free)" in await why(master, f"-f {path}")
    volumes = [{"name": "v", "persistentVolumeClaim": {"claimName": "lost"}}]
    assert 'claim "lost" not found' in await why(
        master, f"-f {written(master, bare('p', pod_spec(volumes=volumes)))}"
    )
    job = {"template": {"spec": pod_spec("2Gi", restartPolicy="Never")}, "parallelism": 2}
    made = {"apiVersion": "batch/v1", "kind": "Job", "metadata": {"name": "work"}, "spec": job}
    assert "job/work wants 2 pods: 2 get no node." in await why(master, f"-f {written(master, made)}")
    ephemeral = [{"name": "v", "ephemeral": {"volumeClaimTemplate": {"spec": claim}}}]
    out = await why(master, f"-f {written(master, bare('p', pod_spec(volumes=ephemeral, nodeName='pi2')))}")
    assert "pi2    lacks 1Gi of disk space" in out
    assert not (await master.owner.list(POD)).items

    for line, said in {
        "": "name a pod",
        "nobody": 'pods "nobody" not found',
        "namespace/default": "has no explanation",
        "p -o wide": "--output must be",
        f"p -f {path}": "not both",
        f"-f {path} --node pi9": 'no node "pi9"',
    }.items():
        code, out, err = await master.run(f"why {line}")
        assert (code in (1, 2), out, said in err) == (True, "", True), (line, err)


async def test_a_user_without_the_right_to_list_nodes_gets_the_schedulers_words(master):
    await master.good(f"apply -f {written(master, bare('big', pod_spec('2Gi')))}")
    await until(lambda: master.owner.list(EVENT, "default", fields="reason=NearestNode"), lambda f: f.items)
    await master.user("ada", "view")
    code, out, err = await master.run("why big --as ada")
    print(out, err)
    assert (code, err) == (3, "")
    assert "The scheduler reports: 0/3 nodes are available: 3 Insufficient memory." in out
    assert "pi1 lacks 1Gi of memory" in out
    assert "You may not list nodes" in out
    code, out, err = await master.run(f"why --as ada -f {written(master, workload('web', pod_spec()))}")
    print(out, err)
    assert (code, "You may not list nodes" in out) == (1, True)


@needs_root
async def test_an_agent_reports_the_peak_of_memory_that_is_free_again(tmp_path):
    script = "import time; held = b'x' * (48 << 20); del held; time.sleep(1000)"
    async with serving() as master:
        await master.client.create(agents.pod("eater", [sys.executable, "-c", script]))
        async with agents.running(agents.settings(master, tmp_path)):
            await until(
                lambda: master.client.pod_usage("default"),
                lambda found: any(
                    p.usage.memory_bytes < 48 << 20 <= p.usage.memory_peak_bytes for p in found.pods
                ),
            )
