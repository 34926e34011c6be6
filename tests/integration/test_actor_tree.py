"""A real master's supervision tree: what starts on demand, what a crash does, and what users see of it."""

import asyncio
import contextlib
import json

import pytest

from orchestra.aio import supervisor
from orchestra.base.errors import ApiError
from orchestra.client.credentials import NO_CREDENTIALS
from orchestra.objects.kinds import DEPLOYMENT
from scripts.harness.simulated.agents import SimulatedAgent
from tests.crashing_actors import actor_tasks, crash_despite_timeouts, waits_for_restart
from tests.integration.access.secure_master import secure_master
from tests.signing_requests import pod_request
from tests.waiting import until

# An object for each actor that starts on demand, except that of mirrored volumes, which needs nodes with DRBD.
FEATURES = """
apiVersion: autoscaling/v2
kind: HorizontalPodAutoscaler
metadata: {name: other}
spec: {scaleTargetRef: {apiVersion: apps/v1, kind: Deployment, name: other}, maxReplicas: 2}
---
apiVersion: networking.k8s.io/v1
kind: Ingress
metadata: {name: web}
spec: {defaultBackend: {service: {name: web, port: {number: 80}}}}
---
apiVersion: gateway.networking.k8s.io/v1
kind: Gateway
metadata: {name: web}
spec: {gatewayClassName: orchestra, listeners: [{name: http, port: 8080, protocol: HTTP}]}
---
apiVersion: v1
kind: PersistentVolume
metadata: {name: disk}
spec: {capacity: {storage: 1Gi}, accessModes: [ReadWriteOnce], csi: {driver: disks.test, volumeHandle: a}}
---
apiVersion: v1
kind: ConfigMap
metadata: {name: orchestra-host-folders}
---
apiVersion: v1
kind: Node
metadata: {name: patched}
status: {conditions: [{type: RebootRequired, status: "True"}]}
---
apiVersion: snapshot.storage.k8s.io/v1
kind: VolumeSnapshot
metadata: {name: early}
spec: {source: {persistentVolumeClaimName: none}}
---
apiVersion: v1
kind: Pod
metadata: {name: trusting}
spec:
  containers: [{name: main, image: web}]
  volumes:
    - name: ca
      projected: {sources: [{clusterTrustBundle: {signerName: kubernetes.io/kube-apiserver-serving, path: ca}}]}
---
apiVersion: storagemigration.k8s.io/v1
kind: StorageVersionMigration
metadata: {name: secrets}
spec: {resource: {group: "", resource: secrets}}
---
apiVersion: resource.k8s.io/v1
kind: ResourceClaim
metadata: {name: gpu}
spec: {devices: {requests: [{name: gpu, exactly: {deviceClassName: gpu}}]}}
---
apiVersion: v1
kind: Service
metadata: {name: published}
spec: {type: LoadBalancer, loadBalancerClass: orchestra.dev/host-ports, ports: [{port: 8000}]}
---
apiVersion: v1
kind: Service
metadata: {name: etcd-metrics, namespace: kube-system}
spec: {clusterIP: None, selector: {component: etcd}, ports: [{port: 2381}]}
---
apiVersion: v1
kind: Pod
metadata: {name: later, annotations: {orchestra.dev/depends-on: '[{"kind": "Deployment", "name": "other"}]'}}
spec: {schedulingGates: [{name: orchestra.dev/start-order}], containers: [{name: main, image: web}]}
---
apiVersion: apps/v1
kind: Deployment
metadata: {name: sleepy, annotations: {orchestra.dev/sleep-after: 1h}}
spec:
  selector: {matchLabels: {app: sleepy}}
  template: {metadata: {labels: {app: sleepy}}, spec: {containers: [{name: main, image: web}]}}
"""


async def crash_all(name):
    await until(lambda: not any(map(waits_for_restart, actor_tasks(name))))
    await asyncio.gather(*map(crash_despite_timeouts, actor_tasks(name)))


@contextlib.asynccontextmanager
async def node_of(master):
    agent = SimulatedAgent("n1", "127.0.0.1", master.address)
    await agent.join(master.channel(NO_CREDENTIALS))
    running = asyncio.create_task(agent.run())
    try:
        yield
    finally:
        running.cancel()
        await asyncio.wait([running])


async def tree_of(client, **process):
    """The actors by their paths."""
    tree = await until(lambda: client.actors(**process), retry_on=ApiError)
    return {(*each.ancestors, each.name): each for each in tree.actors}


async def test_each_actor_crashes_in_turn_and_the_cluster_converges(tmp_path):
    async with secure_master(tmp_path / "m1") as master, node_of(master):
        client = master.owner

        async def dormant():
            return {each.name for each in (await tree_of(client)).values() if each.dormant}

        async def converge(replicas):
            await master.good(f"scale deployment web --replicas {replicas}")
            await until(
                lambda: client.get(DEPLOYMENT, "default", "web"),
                lambda web: (
                    web.status.observedGeneration == web.metadata.generation
                    and web.status.replicas == web.status.readyReplicas == replicas
                ),
            )

        await master.good("create deployment web --image web")
        await converge(2)
        assert await dormant() > {"controller/horizontal-pod-autoscaler", "edge/ingresses"}
        (tmp_path / "features.yaml").write_text(FEATURES)
        code, _, errors = await master.run(f"apply -f {tmp_path / 'features.yaml'}")
        assert code == 0, errors
        await client.create(pod_request())
        await until(dormant, lambda names: names == {"controller/volume-mirrors"})
        await until(lambda: tree_of(client), lambda tree: any(path[-1] == "sweep" for path in tree))
        await until(lambda: tree_of(client), lambda tree: any(path[-1] == "dns-tests" for path in tree))
        paths = list(await tree_of(client))
        assert len(paths) > 150
        for number, path in enumerate(paths):
            before = await until(lambda: tree_of(client), lambda tree, path=path: path in tree, what=path)
            # The hub's crash replaces its control plane.
            restarted = path[:1] if path[-1] == "hub" else path
            await crash_all(path[-1])
            await until(
                lambda: tree_of(client),
                lambda tree, path=restarted, before=before: (
                    path in tree and tree[path].restarts > before[path].restarts
                ),
                what=path,
            )
            await converge(1 + number % 3)
        tree = await until(lambda: tree_of(client), lambda tree: tree.keys() >= set(paths))
        errors = {each.last_error for each in tree.values()}
        assert errors == {"", "CancelledError: ", "SupervisedFailure: hub has failed: "}


@pytest.fixture
async def masters(tmp_path):
    """A leader and a follower."""
    async with secure_master(tmp_path / "m1", "--name", "m1") as leader:
        join = (await leader.good("token create --role master")).strip()
        async with secure_master(tmp_path / "m2", "--name", "m2", "--join", join) as follower:
            yield leader, follower


async def test_an_actor_that_keeps_crashing_on_any_master_is_a_problem(masters):
    leader, follower = masters

    async def restarts():
        return [(await tree_of(leader.owner, master=name))["audit",].restarts for name in ("m1", "m2")]

    for count in range(1, supervisor.CRASH_LOOP_COUNT + 1):
        await crash_all("audit")
        await until(restarts, lambda restarts, count=count: restarts == [count, count])
    # The leader waits only briefly for another master's actors, and then asks again later.
    code, out, _ = await until(lambda: follower.run("status"), lambda ran: "on master m2" in ran[1])
    assert code == 1
    assert "Audit keeps crashing on master m1: CancelledError" in out
    assert "Audit keeps crashing on master m2: CancelledError" in out
    assert f"`orchestra actors master/m2 --server={follower.address}`" in out
    rows = [line.split() for line in (await leader.good("actors master/m2")).splitlines()]
    assert rows[:2] == [["ACTOR", "STATE", "MAILBOX", "RESTARTS", "LAST", "ERROR"], ["master/m2"]]
    assert ["audit", "Crashing", "0", "3", "CancelledError:"] in rows


async def test_a_leader_steps_down_when_a_controller_keeps_crashing(masters, monkeypatch):
    leader, _ = masters
    monkeypatch.setattr(supervisor, "RESTART_INTENSITY", 2)
    await until(lambda: [each.is_voter for each in leader.backend.member.membership()] == [True, True])
    path = ("control-plane", "controller/deployment")
    await crash_all(path[-1])
    await until(lambda: tree_of(leader.owner), lambda tree: tree[path].restarts == 1)
    assert (await leader.owner.actors()).process == "master/m1"
    await crash_all(path[-1])
    await until(leader.owner.actors, lambda tree: tree.process == "master/m2", retry_on=ApiError)


async def test_the_command_shows_the_leader_or_says_what_it_cannot_find(masters):
    _, follower = masters
    out = await follower.good("actors")
    assert out.splitlines()[1] == "master/m1"
    assert "\n  control-plane " in out
    assert "\n    scheduler " in out
    assert "\n      informer/pods " in out
    data = json.loads(await follower.good("actors master m2 -o json"))
    assert data["process"] == "master/m2"
    assert "scheduler" not in {each["name"] for each in data["actors"]}
    for words, message in (
        ("master/m3", 'no master "m3" answers'),
        ("node/n9", 'nodes "n9" not found'),
        ("pod/web", 'expected master/NAME or node/NAME, got "pod/web"'),
    ):
        code, _, errors = await follower.run(f"actors {words}")
        assert code != 0
        assert message in errors
