"""The example of a node provider, on machines with a real sshd. It takes minutes, so no whole run has it:

./scripts/test tests/integration/fleet/by_demand.py
"""

import asyncio
import sys
from pathlib import Path

import pytest

from tests.integration.fleet.laptop import ROOT, assert_bare
from tests.integration.fleet.machines import Machines
from tests.needs import needs_pod_network
from tests.waiting import until

pytestmark = [needs_pod_network, pytest.mark.timeout(1500)]

INVENTORY = f"""
master:
  node-eviction-grace: 30s
  node-provider: {sys.executable} {ROOT}/examples/fleet-nodes.py pi=pi@pi2
  node-shapes: {ROOT}/examples/node-shapes.yaml
  node-idle-time: 5s
hosts: [pi1]
"""
POD = """{"spec": {"nodeSelector": {"place": "rack"},
"containers": [{"name": "main", "command": ["sleep", "infinity"]}]},
"apiVersion": "v1", "kind": "Pod", "metadata": {"name": "guest"}}"""


async def test_a_spare_host_joins_for_a_pod_and_leaves_after_it(tmp_path):
    with Machines(tmp_path, 2) as machines:

        async def on_master(script):
            said = await asyncio.to_thread(machines.run, "pi1", f"set -e\n{script}")
            sys.stdout.write(said)
            return said

        folder = machines.ssh_config.parent
        await on_master("mkdir -p /root/.ssh && umask 077")
        for name in ("ssh_config", "key", "known_hosts"):
            text = (folder / name).read_text().replace(str(folder), "/root/.ssh")
            await on_master(f"umask 077; cat >/root/.ssh/{name.removeprefix('ssh_')} <<'END'\n{text}\nEND")
        await on_master(f"cat >/root/fleet.yaml <<'END'\n{INVENTORY}\nEND")
        launcher = Path(sys.executable).parent / "orchestra"
        await on_master(f"ORCHESTRA_DEBIAN_MIRROR=file:///nowhere {launcher} fleet up -f /root/fleet.yaml")

        async def events_say(*reasons):
            said = await until(
                lambda: asyncio.to_thread(machines.run, "pi1", "orchestra get events -A"),
                lambda said: "ProviderFailed" in said or all(each in said for each in reasons),
                seconds=600,
            )
            assert "ProviderFailed" not in said, said

        await on_master(f"echo '{POD}' | orchestra apply -f -")
        await events_say("TriggeredScaleUp", "default/guest to pi2", "pod default/guest has no controller")
        await on_master("orchestra delete pod guest")
        await events_say("Asked to remove pi2")
        await until(lambda: on_master("orchestra get nodes -o name"), "node/pi1\n".__eq__, seconds=600)
        await until(lambda: on_master("ps -eo args | grep -c '[f]leet-nodes.py pi=' || true"), "0\n".__eq__)
        await events_say()
        await on_master("orchestra get events -A; orchestra get cm -n kube-system node-demand -o yaml")
        assert_bare(machines, "pi2")
