"""drain with budgets and DaemonSets, and the commands for policies, on a master without agents."""

import asyncio

import pytest

from orchestra.base.errors import Forbidden, Reported
from orchestra.control.controllers.plans.pods import is_deleting, pod_from_template
from orchestra.features.maintenance.commands.draining import DrainOptions, drain
from orchestra.objects.kinds import POD
from orchestra.objects.pods.fencing import AT_MOST_ONE
from tests.conformance.place import message, pod
from tests.conformance.policies import limit_range
from tests.integration.access.secure_master import secure_master
from tests.integration.shell import Shell
from tests.unit.apiserver.verbs.test_evicting import add_pods
from tests.unit.control.controllers.cluster import replica_set, set_ready
from tests.unit.store import samples
from tests.waiting import until


async def test_a_drain_says_what_holds_it_up(shell: Shell) -> None:
    client = shell.master.client
    await client.create(samples.node("n1"))
    await add_pods(client, "R")
    daemon = message(pod("daemon", nodeName="n1"))
    daemon.metadata.ownerReferences.add(
        apiVersion="apps/v1", kind="DaemonSet", name="d", uid="1", controller=True
    )
    await client.create(daemon)
    await shell.good("create pdb web --selector 'app in (web,api)' --min-available=1")
    code, _, err = await shell("drain n1 --force")
    assert (code, "(use --ignore-daemonsets to ignore): default/daemon" in err) == (1, True)
    line = "drain n1 --force --ignore-daemonsets"
    _, _, err = await shell(f"{line} --dry-run=server")
    assert err.endswith("budget web needs 1 healthy pod and has 1\n")
    code, _, err = await shell(f"{line} --grace-period=0 --timeout=300ms")
    assert (code, 'unable to drain node "n1": timed out waiting for pod default/p0: ' in err) == (1, True)
    assert await shell(f"{line} --grace-period=0 --disable-eviction --skip-wait-for-delete-timeout=5") == (
        0,
        "node/n1 already cordoned\ndeleting pod default/p0\npod/p0 deleted\nnode/n1 drained\n",
        "Warning: ignoring DaemonSet-managed Pods: default/daemon\n",
    )
    assert await shell.good("get pods -o name") == "pod/daemon\n"


async def test_no_grace_period_gets_past_fencing(shell: Shell) -> None:
    client = shell.master.client
    await client.create(samples.node("n1"))
    fenced = message(pod("db", nodeName="n1"))
    fenced.metadata.annotations[AT_MOST_ONE] = "true"
    await client.create(fenced)
    async with asyncio.timeout(60), asyncio.TaskGroup() as group:
        group.create_task(shell.good("drain n1 --force --grace-period=0"))
        found = await until(lambda: client.get(POD, "default", "db"), is_deleting)
        assert found.metadata.deletionGracePeriodSeconds == 1
        await client.delete(POD, "default", "db", grace_seconds=0)


async def test_a_replacement_that_never_comes_hangs_no_script(shell: Shell) -> None:
    client = shell.master.client
    await client.create(samples.node("n1"))
    owner = await client.create(replica_set("web", 2))
    last = pod_from_template(owner)
    last.spec.nodeName = "n1"
    last = await client.create(last)
    last.status.phase = "Running"
    set_ready(last, True, 0)
    await client.update(last, subresource="status")
    said: list[str] = []
    strict = DrainOptions(grace_seconds=0, patience_seconds=None, timeout_seconds=0.3)
    with pytest.raises(Reported):
        await drain(client, "n1", strict, said.append, said.append)
    await drain(client, "n1", DrainOptions(grace_seconds=0, patience_seconds=0.1), said.append, said.append)
    assert said[-1].startswith("Warning: not waiting for replicaset default/web: ")
    assert not (await client.list(POD, "default")).items


async def test_create_and_describe(shell: Shell) -> None:
    for line, why in (
        ("pdb a --selector=a=b", "exactly one of"),
        ("pdb a --min-available=1", "a selector must be specified"),
        ("pdb a --selector=a=b --min-available=half", "a number or a percentage"),
        ("quota a --hard=pods", "RESOURCE=AMOUNT"),
        ("quota a --hard=pods=many", "is not a quantity"),
    ):
        code, _, err = await shell(f"create {line}")
        assert (code, why in err) == (2, True), err
    await shell.good("create pdb a --selector=a=b --max-unavailable=10%")
    await shell.good("create quota a --hard=cpu=2 --scopes=NotBestEffort")
    await shell.master.client.create(message(limit_range(max={"cpu": 1})))
    await shell.master.client.create(message(pod("p")))
    said = " ".join((await shell.good("describe pdb,quota,limits")).split())
    for part in (
        "Max unavailable: 10% Selector: a=b",
        "Scopes: NotBestEffort",
        "cpu 1 2",
        "Container cpu - 1 1 1 -",
    ):
        assert part in said


async def test_eviction_is_a_right_of_its_own(tmp_path) -> None:
    async with secure_master(tmp_path) as master:
        await master.owner.create(samples.pod("p"))
        with pytest.raises(Forbidden, match="pods/eviction"):
            await master.client(await master.user("viewer", "view")).evict("default", "p")
        await master.good("create role evict --verb create --resource pods/eviction")
        await master.good("create rolebinding evict --role evict --user drainer")
        last, removed = await master.client(await master.user("drainer", "")).evict("default", "p")
        assert (last.metadata.name, last.HasField("spec"), removed) == ("p", False, True)


async def test_a_drain_evicts_only_what_its_caller_may(tmp_path) -> None:
    async with secure_master(tmp_path) as master:
        await master.owner.create(samples.node("n1"))
        await master.owner.create(message(pod("p", nodeName="n1")))
        client = master.client(await master.user("drainer", ""))
        for verb, resource in (("get", "nodes"), ("list", "pods"), ("create", "pods/eviction")):
            with pytest.raises(Forbidden, match=resource):
                await drain(client, "n1", DrainOptions(force=True, grace_seconds=0), print, print)
            assert not is_deleting(await master.owner.get(POD, "default", "p"))
            await master.good(f"create clusterrole {verb} --verb {verb} --resource {resource}")
            await master.good(f"create clusterrolebinding {verb} --clusterrole {verb} --user drainer")
        with pytest.raises(Forbidden, match="cannot delete"):
            await drain(client, "n1", DrainOptions(force=True, disable_eviction=True), print, print)
        await drain(client, "n1", DrainOptions(force=True, grace_seconds=0), print, print)
        assert not (await master.owner.list(POD, "default")).items
