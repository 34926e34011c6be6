"""The doctor on a real master. What it finds on the machine that runs the tests is no part of them."""

import json

import pytest

from orchestra import __version__
from orchestra.objects.kinds import NODE
from tests.integration.features.diagnosis.leading import diagnosing
from tests.integration.shell import Shell
from tests.webhook_servers import configuration, hook


async def problems(shell: Shell) -> dict[str, bool]:
    async with diagnosing(shell.master):
        _, out, err = await shell("doctor -o json")
    assert not err
    found = json.loads(out)["findings"]
    assert not [each for each in found if each["problem"].endswith("the master's")]
    return {each["problem"]: each["fatal"] for each in found if each["scope"] == "cluster"}


@pytest.mark.parametrize("version", ["v0.0.1", "v1.34.3+orchestra.0.0.1"])
async def test_faults_of_a_cluster(shell: Shell, version: str) -> None:
    assert (await problems(shell))["The cluster has no node, so no pod runs."] is True
    node = NODE.message()
    node.metadata.name, node.spec.unschedulable, node.status.nodeInfo.kubeletVersion = "n1", True, version
    await shell.master.client.create(node)
    found = await problems(shell)
    assert (found["node/n1: It is not ready."], found["node/n1: It is cordoned."]) == (True, False)
    assert any(
        each.startswith(f"Versions differ: 0.0.1 on node n1; {__version__} on master") for each in found
    )


async def test_wrong_usage(shell: Shell) -> None:
    for words, why in (
        ("--role=node", "--role must be"),
        ("-o wide", "--output must be"),
        ("pi1", "unexpected"),
    ):
        code, _, err = await shell(f"doctor {words}")
        assert (code, why in err) == (2, True)


async def test_a_dead_webhook_is_found_and_its_remedy_helps(shell: Shell) -> None:
    await shell.master.client.create(configuration("Validating", hook("h")))
    (found,) = (each for each in await problems(shell) if "h.example.com" in each)
    assert "its Service default/hooks does not exist" in found
    code, _, err = await shell("create configmap a")
    assert (code, 'belongs to the ValidatingWebhookConfiguration "checks"' in err) == (1, True)
    remedy = err.partition("unchecked with `orchestra ")[2].partition("`")[0]
    assert (await shell(remedy))[0] == 0
    assert (await shell("create configmap a"))[0] == 0


async def test_the_leaders_checks_fail_while_no_leader_answers(shell: Shell) -> None:
    code, out, _ = await shell("doctor -o json")
    found = {each["id"] for each in json.loads(out)["findings"]}
    assert code == 1
    assert found >= {"check/the-leader-s-diagnosis", "check/the-backups-setting"}
