"""Ansible's collection `kubernetes.core` creates, operates and removes an application. The playbook has the checks."""

import sys
from pathlib import Path

import pytest

from orchestra.base.errors import NotFound
from scripts.installer.programs import TOOLS
from tests.needs import needs

ANSIBLE = TOOLS / "ansible"

pytestmark = [
    pytest.mark.asyncio(loop_scope="session"),
    pytest.mark.batch("tools"),
    needs("ansible"),
]


async def test_a_playbook_runs_across_the_loss_of_the_leader(cluster):
    async def play(tag):
        await cluster.run(
            *(sys.executable, "-m", "ansible", "playbook", Path(__file__).with_name("playbook.yaml")),
            f"--tags={tag}",
            PYTHONPATH=str(ANSIBLE),
            ANSIBLE_PIPELINING="true",
            LC_ALL="C.UTF-8",
        )

    await play("create")
    assert (await cluster.client.get("deployments", "ansible", "web")).status.readyReplicas == 1
    await cluster.kill_leader()
    await play("operate")
    with pytest.raises(NotFound):
        await cluster.client.get("namespaces", "", "ansible")
