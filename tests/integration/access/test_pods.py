"""Pods, other users and forwarded calls, on a cluster of real processes on this machine."""

import asyncio
import contextlib
import json
import sys

import pytest
import pytest_asyncio

from orchestra.aio.rpc.contract import CallError
from orchestra.base.errors import Forbidden, Unauthorized
from orchestra.base.service_account_files import MOUNT_PATH
from orchestra.hosts.local.cluster import LocalCluster
from orchestra.objects import intstr
from orchestra.objects.kinds import SECRET
from orchestra.objects.pods.service_accounts import ACCOUNT_NAME, TOKEN_TYPE
from orchestra.pb import core
from orchestra.pb import streams_v1_pb2 as streams
from tests.integration.access.secure_master import Callers
from tests.integration.clusters import PATIENT, patient_client
from tests.needs import needs_root
from tests.unit.store import samples
from tests.waiting import until

pytestmark = [
    pytest.mark.asyncio(loop_scope="module"),
    needs_root,
]

WHOAMI = """
import asyncio, os, sys
from orchestra.base.errors import ApiError
from orchestra.client import Client, Credentials
async def whoami(*target, **options):
    async with Client(*target, **options) as client:
        try: print((await client.whoami()).name)
        except ApiError as error: print(error.reason)
"""


@pytest_asyncio.fixture(scope="module", loop_scope="module")
async def site():
    async with (
        LocalCluster(1, masters=2, port=0, master_flags=[PATIENT]) as cluster,
        contextlib.AsyncExitStack() as stack,
    ):
        leader = await cluster.leader()
        follower = next(name for name in cluster.masters if name != leader.name)
        site = Callers(cluster.servers[follower], stack)
        site.cluster = cluster
        await site.until_roles()
        await start(site, samples.pod("box"))
        yield site


async def start(site, pod):
    pod.spec.containers[0].command[:] = ["sleep", "1000"]
    await site.owner.create(pod)
    await site.good(f"wait pod/{pod.metadata.name} --for=condition=Ready --timeout=120s")


async def run_in(client, pod, *command):
    async with client.exec("default", pod, command) as running:
        result = await running.communicate()
    return (result.stdout + result.stderr).decode()


async def test_a_pod_is_its_service_account_and_nobody_without_it(site):
    program = f"{WHOAMI}asyncio.run(whoami()); asyncio.run(whoami(credentials=Credentials()))"
    assert (
        await run_in(site.owner, "box", sys.executable, "-c", program)
        == "system:serviceaccount:default:default\nUnauthorized\n"
    )


async def test_a_root_pod_in_the_masters_network_is_nobody_even_as_a_daemon(site):
    pod = samples.pod("on-host")
    pod.spec.hostNetwork = pod.spec.hostPID = True
    await start(site, pod)
    ask = f"asyncio.run(whoami({site.address!r}, credentials=Credentials()))"
    program = f"""{WHOAMI}
print(os.getuid(), "@orchestra-master/" in open("/proc/net/unix").read())
{ask}
sys.stdout.flush()
done, held = os.pipe()
if not os.fork():
    os.setsid()
    parent = os.getpid()
    if os.fork(): os._exit(0)
    while os.getppid() == parent: pass
    {ask}
    sys.exit()
os.close(held)
os.read(done, 1)
"""
    said = await run_in(site.owner, "on-host", sys.executable, "-c", program)
    assert said == "0 True\nUnauthorized\nUnauthorized\n"


async def test_another_user_of_the_machine_is_nobody(site):
    ask = f"asyncio.run(whoami({site.address!r}, credentials=Credentials()))"
    process = await asyncio.create_subprocess_exec(
        sys.executable, "-c", f"{WHOAMI}{ask}; os.setuid(65534); {ask}", stdout=-1
    )
    assert (await process.communicate())[0] == b"system:local:root\nUnauthorized\n"


async def test_a_connection_that_the_agent_opens_for_somebody_is_nobody(site):
    host, _, port = site.address.rpartition(":")
    service = samples.service("to-master", "NodePort")
    service.spec.selector.clear()
    service.spec.selector["to"] = "master"
    service.spec.ports[0].targetPort.CopyFrom(intstr.of(int(port)))
    node_port = (await site.owner.create(service)).spec.ports[0].nodePort
    # Only controllers may write a loopback address into a slice, so a pod that never runs claims this one.
    decoy = samples.pod("decoy")
    decoy.metadata.labels["to"] = "master"
    decoy.spec.schedulingGates.add(name="never")
    await site.owner.create(decoy)
    status = {"phase": "Running", "podIP": host, "conditions": [{"type": "Ready", "status": "True"}]}
    await site.owner.patch("pod", "default", "decoy", {"status": status}, "merge", subresource="status")
    await until(
        lambda: site.good("get endpointslices -l kubernetes.io/service-name=to-master"),
        lambda shown: host in shown,
    )
    async with patient_client(f"{site.cluster.address('n1')}:{node_port}") as client:
        with pytest.raises(Unauthorized):
            await client.whoami()


async def test_a_follower_forwards_a_call_as_its_caller(site):
    assert await run_in(site.client(await site.user("ada", "edit")), "box", "echo", "hi") == "hi\n"
    await site.user("bob", "view")
    await site.good("logs box --as bob")
    for line, part in (("exec box --as bob -- true", "exec"), ("attach box --as bob", "attach")):
        assert f'cannot create resource "pods/{part}"' in (await site.run(line))[2]
    nobody = site.client(await site.user("eve"))
    with pytest.raises(Forbidden, match="pods/log"):
        await anext(nobody.logs("default", "box"))
    call = site.stub(streams, "Streams", await site.user("dan", "view")).Open(
        [streams.StreamInput(open={"namespace": "default", "pod": "box", "port": {"port": 80}})]
    )
    with pytest.raises(CallError, match="pods/portforward"):
        await call.read()

    async def forwarded():
        lines = [
            line
            for path in site.cluster.data_dir.glob("m*/audit.log")
            for line in path.read_text().splitlines()
        ]
        return [
            each
            for each in map(json.loads, lines)
            if each.get("impersonatedUser", {}).get("username") == "ada"
        ]

    (record,) = await until(forwarded)
    assert record["objectRef"]["subresource"] == "exec"


@pytest.mark.parametrize(
    ("account", "own", "is_mounted"), [(False, None, False), (False, True, True), (True, False, False)]
)
async def test_the_pod_decides_before_its_account_whether_it_gets_a_token(site, account, own, is_mounted):
    name = f"{account}-{own}".lower()
    await site.owner.create(
        core.ServiceAccount(metadata=samples.metadata(name), automountServiceAccountToken=account)
    )
    pod = samples.pod(name)
    pod.spec.MergeFrom(core.PodSpec(serviceAccountName=name, automountServiceAccountToken=own))
    await start(site, pod)
    assert (await run_in(site.owner, name, "cat", f"{MOUNT_PATH}/namespace") == "default") == is_mounted


async def test_an_empty_dir_above_the_token_does_not_take_it_away(site):
    pod = samples.pod("above")
    pod.spec.volumes.add(name="run").volumeSource.emptyDir.SetInParent()
    pod.spec.containers[0].volumeMounts.add(name="run", mountPath="/var/run")
    await start(site, pod)
    assert await run_in(site.owner, "above", "cat", f"{MOUNT_PATH}/namespace") == "default"


async def test_a_token_secret_is_filled_and_ends_with_itself_or_its_account(site):
    async def token_in(name):
        metadata = samples.metadata(name)
        metadata.annotations[ACCOUNT_NAME] = "builder"
        await site.owner.create(core.Secret(metadata=metadata, type=TOKEN_TYPE))

        async def filled():
            return (await site.owner.get(SECRET, "default", name)).data.get("token")

        return (await until(filled)).decode()

    async def has_ended(token):
        try:
            await site.owner.review_token(token)
        except Unauthorized:
            return True
        return False

    async def none_is_left():
        return "secret/second" not in await site.good("get secrets -o name")

    await site.good("create sa builder")
    first, second = await token_in("first"), await token_in("second")
    # Terraform would report any annotation outside of Kubernetes' domain as drift.
    stored = await site.owner.get(SECRET, "default", "first")
    assert all(key.startswith("kubernetes.io/") for key in stored.metadata.annotations)
    # A copy, as from a saved manifest, has another uid and so gets a token of its own.
    stored.metadata.name = "copy"
    stored.metadata.ClearField("resourceVersion")
    await site.owner.create(stored)
    await until(
        lambda: site.owner.get(SECRET, "default", "copy"), lambda it: it.data["token"].decode() != first
    )
    await site.good("delete secret first")
    await until(lambda: has_ended(first))
    assert (await site.owner.review_token(second)).name == "system:serviceaccount:default:builder"
    await site.good("delete sa builder")
    await until(none_is_left)


async def test_a_pod_starts_without_its_deleted_account_and_gets_the_token_later(site):
    pod = samples.pod("early")
    pod.spec.serviceAccountName = "late"
    pod.spec.schedulingGates.add(name="held")
    pod.spec.containers[0].command[:] = ["sleep", "1000"]
    await site.good("create sa late")
    await site.owner.create(pod)
    await site.good("delete sa late")
    await site.owner.patch("pod", "default", "early", {"spec": {"schedulingGates": None}}, "merge")
    await site.good("wait pod/early --for=condition=Ready --timeout=120s")
    await site.good("create sa late")
    token = await until(lambda: run_in(site.owner, "early", "cat", f"{MOUNT_PATH}/token"))
    assert (await site.owner.review_token(token)).name.endswith(":late")
    assert "TokenMissing" in await site.good("describe pod early")


async def test_tokens_are_renewed_in_a_running_pod_and_its_command_goes_on(site):
    pod = samples.pod("renewed")
    pod.spec.volumes.add(name="v").volumeSource.projected.sources.add(
        serviceAccountToken={"audience": "vault", "path": "token"}
    )
    pod.spec.containers[0].volumeMounts.add(name="v", mountPath="/vault")
    await start(site, pod)
    before = await run_in(site.owner, "renewed", "cat", "/vault/token")
    await site.owner.review_token(before, "vault")
    script = f'read go; while [ "$(cat /vault/token)" = {before} ]; do sleep 0.05; done; echo $(cat /vault/token) $(cat {MOUNT_PATH}/token)'
    async with site.owner.exec("default", "renewed", ["sh", "-c", script], stdin=True) as command:
        await site.good("cluster rotate-authority")
        await site.good("cluster rotate-authority --finish")
        projected, mounted = (await command.communicate(b"\n")).stdout.decode().split()
    assert await site.owner.review_token(projected, "vault") == await site.owner.review_token(mounted)
    with pytest.raises(Unauthorized, match="retired"):
        await site.owner.review_token(before, "vault")
