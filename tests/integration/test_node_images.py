"""The images of nodes, through a master that does not lead. docker.io is a registry on loopback."""

import asyncio
import contextlib
import json
import random

import pytest
import pytest_asyncio

from orchestra.base.errors import Forbidden
from orchestra.client.waiting.readiness import wait_for_object
from orchestra.hosts.local.cluster import LocalCluster
from orchestra.hosts.local.readiness import wait_for_nodes
from orchestra.images.distribution.client import RegistryClient
from orchestra.images.distribution.endpoints import Login, master_endpoint
from orchestra.images.oci import media_types
from orchestra.images.oci.digests import digest_of
from orchestra.objects.kinds import NODE
from orchestra.objects.pods.isolation import RUNTIME_LABEL
from tests.conformance.place import Place, pod
from tests.conformance.test_sig_node_images import waiting
from tests.faulty_registry import FaultyRegistry, gzipped, refusal
from tests.images import busybox, layer
from tests.integration.access.secure_master import Callers
from tests.integration.clusters import PATIENT
from tests.integration.scripted_agent import agent_of
from tests.needs import needs_root
from tests.waiting import until

pytestmark = [
    pytest.mark.asyncio(loop_scope="module"),
    needs_root,
]


@pytest_asyncio.fixture(scope="module", loop_scope="module")
async def site(tmp_path_factory):
    async with FaultyRegistry().serving() as hub, contextlib.AsyncExitStack() as stack:
        mirrors = tmp_path_factory.mktemp("mirrors") / "registries.yaml"
        endpoint = {"endpoint": [f"http://{hub.address}"]}
        mirrors.write_text(json.dumps({"mirrors": {"docker.io": endpoint, hub.address: endpoint}}))
        flags = {"agent_flags": [f"--registries={mirrors}"], "master_flags": [PATIENT]}
        cluster = await stack.enter_async_context(LocalCluster(2, masters=2, port=0, keep=False, **flags))
        leader = (await cluster.leader()).name
        site = Callers(next(each for name, each in cluster.servers.items() if name != leader), stack)
        await wait_for_nodes(site.owner, cluster, lambda line: None)
        await site.until_roles()
        site.cluster, site.hub, site.place = cluster, hub, Place(site.owner, cluster, "default")
        yield site


async def push(site, name, *layers):
    """To the masters."""
    made, (repository, tag) = FaultyRegistry(), name.split(":")
    made.push(name, layers)
    async with RegistryClient([master_endpoint(site.address, None)]) as masters:
        for digest, data in made.contents.items():
            if data != made.contents[name]:
                await masters.put_blob(repository, digest, data)
        return await masters.put_manifest(repository, tag, made.contents[name], media_types.DOCKER_MANIFEST)


async def pull(site, words):
    code, out, err = await site.run(f"image pull {words}")
    assert code == 0, err
    return sorted(out.splitlines())


async def reported(site, node, name, wanted=True):
    await site.place.until(NODE, node, lambda n: any(name in e.names for e in n.status.images) == wanted)


def reader(name, image, **spec):
    return pod(name, {"name": "c", "image": image, "command": ["cat", "/v"]}, restartPolicy="Never", **spec)


async def test_pull_list_remove_and_prune(site):
    digest = site.hub.push("library/tool:1", [busybox()])["digest"]
    name = "docker.io/library/tool:1"
    lines = await pull(site, "tool:1")
    assert [line.partition(" (")[0] for line in lines] == ["node/n1: tool:1 pulled", "node/n2: tool:1 pulled"]
    await reported(site, "n1", name)
    rows = [line.split()[:3] for line in (await site.good("image ls")).splitlines() if name in line]
    assert rows == [[node, name, digest[7:19]] for node in ("n1", "n2")]

    user = pod("user", {"name": "c", "image": "tool:1", "command": ["sleep", "600"]}, nodeName="n2")
    await wait_for_object(site.owner, await site.place.create(user), lambda line: None)
    listed = json.loads(await site.good("image ls -o json -l kubernetes.io/hostname=n2"))
    assert [(each["node"], each["in_use"]) for each in listed if name in each["names"]] == [("n2", True)]
    in_use = "error: node/n2: the image tool:1 is in use: delete its pods first\n"
    assert await site.run("image rm tool:1") == (1, "node/n1: tool:1 removed\n", in_use)
    await reported(site, "n1", name, False)
    assert "none of the nodes has tool:1" in (await site.run("image rm tool:1 --node n1"))[2]
    assert name not in await site.good("image prune")
    await site.good("delete pod user --now")
    assert f"node/n2: {name} removed\n" in await site.good("image prune --node n2")


async def test_mistakes(site):
    for line, said in {
        "pull": "name an image",
        "pull Web": "invalid image reference",
        f"pull {site.hub.address}/absent:1 --node n1": "manifest unknown",
        "ls --node n9": '"n9" not found',
        "ls -l a=b": "no node matches a=b",
        "ls --masters --node n1": "does not go with",
        "rm absent:1 --masters": "the masters do not have absent:1",
    }.items():
        code, out, err = await site.run(f"image {line}")
        assert (bool(code), out, said in err) == (True, "", True), err
    with pytest.raises(Forbidden, match="nodes/images"):
        await site.client(await site.user("ann", "edit")).prune_images("n1")


async def test_a_simulated_node(site):
    async with agent_of(site.cluster.servers[(await site.cluster.leader()).name], "fake") as fake:
        await fake.connect(labels={RUNTIME_LABEL: "simulated"})
        code, out, err = await site.run("image prune")
        await site.owner.delete(NODE, "", "fake")
    assert (code, "node/n1: " in out, "node/n2: " in out) == (1, True, True)
    assert err == 'error: node/fake: node "fake" is simulated, so it has no answer\n'


async def test_pull_secrets(site, monkeypatch):
    async def guard(request):
        if request.headers.get("Authorization") == Login("me", "pw").basic():
            return None
        return refusal(401, "log in", **{"WWW-Authenticate": 'Basic realm="r"'})

    monkeypatch.setattr(site.hub, "guard", guard)
    site.hub.push("private:1", [busybox(), layer({"/v": "private"})])
    image = f"{site.hub.address}/private:1"
    login = f"--docker-server {site.hub.address} --docker-username me --docker-password pw"
    await site.good(f"create secret docker-registry login {login}")
    assert "log in" in (await site.run(f"image pull {image} --node n2"))[2]
    await pull(site, f"{image} --node n2 --secret login")
    account = {"apiVersion": "v1", "kind": "ServiceAccount", "metadata": {"name": "puller"}}
    await site.place.create(account | {"imagePullSecrets": [{"name": "missing"}, {"name": "login"}]})
    wanted = reader("private", image, nodeName="n1", serviceAccountName="puller")
    assert (await site.place.output(wanted)).strip() == "private"


async def test_progress_and_causes(site, monkeypatch):
    site.hub.push("slow:1", [layer({"/v": random.Random(1).randbytes(1_000_000).hex()})])

    async def trickle(request):
        with contextlib.suppress(TimeoutError):
            await asyncio.wait_for(site.hub.go_on.wait(), (request.http_range.start or 0) / 1e6)

    monkeypatch.setattr(site.hub, "break_after", 15_000)
    monkeypatch.setattr(site.hub, "guard", trickle)
    image, lines = f"{site.hub.address}/slow:1", []
    slow = await site.place.create(reader("slow", image, nodeName="n1"))
    await site.place.create(reader("wrong", "Wrong"))
    tasks = [
        asyncio.create_task(wait_for_object(site.owner, slow, lines.append)),
        asyncio.create_task(
            site.owner.pull_image("n2", image, progress=lambda *n: lines.append(f"n2 {0 < n[0] < n[1]}"))
        ),
    ]
    awaited = {
        f'pod/slow: pulling image "{image}": 0.',
        "pod/wrong: InvalidImageName: ",
        "n2 True",
    }
    await until(
        lambda: lines, lambda shown: all(any(line.startswith(each) for line in shown) for each in awaited)
    )
    assert f'pulling image "{image}": 0.' in await site.good("describe pod slow")
    site.hub.go_on.set()
    await asyncio.gather(*tasks)
    await site.good("delete pod slow wrong --now")


async def test_a_tag_that_is_pushed_again(site):
    async def version(name, node):
        return (await site.place.output(reader(name, "app:1", nodeName=node))).strip()

    await push(site, "app:1", busybox(), layer({"/v": "first"}))
    await pull(site, "app:1")
    away = site.cluster.agents["n2"]
    site.cluster.kill(away)
    try:
        assert 'error: node/n2: the agent of node "n2" ' in (await site.run("image ls"))[2]
        await push(site, "app:1", busybox(), layer({"/v": "second"}))
        assert await version("stayed", "n1") == "second"
    finally:
        await site.cluster.restart(away)
    assert await version("was-away", "n2") == "second"


async def test_a_node_fetches_from_another(site):
    contents = layer({"/v": "shared"})
    await push(site, "shared:1", contents)
    await pull(site, "shared:1 --node n1")
    await reported(site, "n1", "shared:1")
    pieces = list(site.cluster.data_dir.glob(f"m?/**/*{digest_of(gzipped(contents))[7:]}"))
    assert pieces
    for piece in pieces:
        piece.write_bytes(bytes(piece.stat().st_size))
    await pull(site, "shared:1 --node n2")


async def test_the_images_of_the_masters(site):
    async def listed():
        lines = (await site.good("image ls --masters -o wide")).splitlines()
        return [line.split()[:2] for line in lines if line.startswith("team/")]

    for name in ("team/web:1", "team/web:2", "other:1"):
        digest = await push(site, name, layer({"/v": "web"}))
    assert await listed() == [["team/web:1", digest], ["team/web:2", digest]]
    assert await site.good("image rm team/web:1 --masters") == "masters: team/web:1 removed\n"
    assert await listed() == [["team/web:2", digest]]
    await site.good(f"image rm team/web@{digest} --masters")
    assert await listed() == []


async def test_a_push_repairs_a_pod_that_waits(site):
    digest = await push(site, "late:1", b"no archive" * 100)
    await site.place.create(reader("late", "late:1"))
    await waiting(site.place, "late", "ErrImagePull")
    assert await push(site, "late:1", busybox(), layer({"/v": "repaired"})) != digest
    await site.place.log_until("late", "repaired")
