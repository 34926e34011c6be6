"""Reboots and rebalancing on two machines in namespaces. One of them has the only master."""

import asyncio
import io
import shlex
import sys
from pathlib import Path

from orchestra.cli.main import run
from tests.integration.clusters import PATIENT, PATIENT_COMMAND
from tests.integration.fleet.machines import Machines
from tests.needs import needs_pod_network
from tests.waiting import DEADLINE_SECONDS, until

pytestmark = needs_pod_network

PROGRAM = Path(sys.executable).with_name("orchestra")
BOOT_ID = "cat /proc/sys/kernel/random/boot_id"
# Counts its starts in an emptyDir.
COUNTER = """
apiVersion: apps/v1
kind: Deployment
metadata: {name: counter, namespace: kube-public}
spec:
  selector: {matchLabels: {app: counter}}
  template:
    metadata: {labels: {app: counter}}
    spec:
      terminationGracePeriodSeconds: 1
      volumes: [{name: scratch, emptyDir: {}}]
      containers:
      - name: main
        command: [sh, -c, 'echo -n x >>/scratch/file; cat /scratch/file; echo; exec sleep 1000']
        volumeMounts: [{name: scratch, mountPath: /scratch}]
"""


def start(machines: Machines, name: str, role: str, flags: str) -> None:
    """Also at each boot."""
    line = f"{PROGRAM} {role} --data-dir /var/lib/{role} {flags} >>/var/log/{role}.log 2>&1"
    machines.run(name, f"echo {shlex.quote(f'@reboot root {line}')} >/etc/cron.d/{role}; setsid -f {line}")


async def test_machines_reboot_and_get_their_pods_back(tmp_path: Path, monkeypatch) -> None:
    monkeypatch.setenv("ORCHESTRA_CONFIG", str(tmp_path / "none.yaml"))

    async def typed(line: str, code: int | None = 0) -> str:
        screen = io.StringIO()
        found = await run(["--server", server, PATIENT_COMMAND, *shlex.split(line)], out=screen, err=screen)
        assert code in (None, found), screen.getvalue()
        return screen.getvalue()

    async def places() -> list[str]:
        return sorted((await typed("get pods -o jsonpath={.items[*].spec.nodeName}")).split())

    async def until_counted(*accepted: str) -> None:
        await until(
            lambda: typed("logs -n kube-public deployment/counter", None),
            lambda log: any(starts in log.split() for starts in accepted),
        )

    with Machines(tmp_path, 2) as machines:
        server = f"{machines.address('pi1')}:7070"
        start(machines, "pi1", "master", f"--insecure --listen {server} {PATIENT}")
        for name in machines.names:
            start(machines, name, "agent", f"--master {server} --network host --reboot-command /opt/restart")
        async with asyncio.timeout(4 * DEADLINE_SECONDS):
            await until(lambda: typed("get nodes", None), lambda shown: shown.count(" Ready ") >= 2)
            await typed("create deployment web --replicas 2 -- sleep 1000")
            await typed("rollout status deployment/web")
            (tmp_path / "counter.yaml").write_text(COUNTER)
            await typed(f"apply -f {tmp_path}/counter.yaml")
            await until_counted("x")

            assert "failed: cannot run /opt/restart" in await typed("node reboot pi1", 1)
            assert await typed("node reboot pi1 --cancel") == "node/pi1 reboot cancelled\n"

            boots = {
                machines.run(n, f"ln -s /usr/sbin/reboot /opt/restart; {BOOT_ID}") for n in machines.names
            }
            assert (await typed("node reboot --all")).endswith("node/pi2 rebooted\n")
            assert not boots & {machines.run(name, BOOT_ID) for name in machines.names}
            assert (await typed("node status")).count(" Done ") == 2
            # There is a third start if the shutdown's signal reaches the container before the agent.
            await until_counted("xx", "xxx")
            await typed("delete -n kube-public deployment counter")

            assert "to pi2: pi1 has 2 of 2 replicas (dry run)" in await typed("rebalance --dry-run")
            assert await places() == ["pi1", "pi1"]
            assert (await typed("rebalance")).endswith("1 pod moved\n")
            assert await places() == ["pi1", "pi2"]

            said = await typed("drain pi1 pi2 --wait-for-replacements")
            assert "has nowhere to go" in said
