"""The last step of `orchestra install` and `fleet up`: tests each host, and says whether it is ready.

Each node first tests itself, with `orchestra service check`. If a master is among the hosts, a second pod
then tests what only an administrator can create: a persistent volume, and a Service that leads to a pod.
"""

import asyncio
import json
import secrets
from typing import Final

from orchestra.base.errors import OrchestraError
from orchestra.hosts.fleet.cluster_client import SshClusterClient
from orchestra.hosts.fleet.remote import RemoteHost
from orchestra.hosts.fleet.ssh.shell import CommandFailed
from orchestra.hosts.node_check import pods
from orchestra.hosts.node_check.pods import NAME, NAMESPACE, NodeReport
from orchestra.hosts.services.layout import AGENT
from orchestra.objects.kinds import POD

_POD_SECONDS: Final = 90.0
_POLL_SECONDS: Final = 0.5
# How long a node keeps the test image for the second pod, if this command is killed before it removes it.
_KEEP_IMAGE_SECONDS: Final = 300
_NOT_AT_BOOT: Final = (
    "nothing starts it at boot, because the machine has no systemd, OpenRC or cron: install the package cron"
)


async def check_host(cluster: SshClusterClient, remote: RemoteHost) -> None:
    """Tests a host, and shows that it is ready, or its limitations.

    Raises: OrchestraError if its node runs no pod at all.
    """
    installed = remote.installed
    what = f"{' and '.join(installed.roles)}, {installed.release}"
    limitations = [] if remote.facts.starts_services else [_NOT_AT_BOOT]
    if AGENT in installed.roles:
        remote.show_step("running a test pod")
        has_master = bool(cluster.master_hosts())
        report = await _check_on_node(remote, keep_seconds=_KEEP_IMAGE_SECONDS if has_master else 0)
        limitations += report.limitations
        if report.image and has_master:
            limitations += await _check_through_api(cluster, remote, report)
        elif report.image:
            remote.show_note("its test pod had a hostPath volume: only a master can create a persistent one")
    if not limitations:
        remote.show_step(f"ready: {what}")
        return
    remote.show_step(f"limited: {what}")
    listed = "".join(f"  - {each}\n" for each in limitations)
    remote.show_note(
        f"installed, with limitations:\n{listed}"
        "`orchestra doctor` on the machine has more advice. After a fix, run this command again."
    )


async def _check_on_node(remote: RemoteHost, keep_seconds: int) -> NodeReport:
    """Returns the report of a node's own check."""
    seconds = min(remote.timeout_seconds, _POD_SECONDS)
    flags = "--json", f"--keep-image={keep_seconds}s", f"--timeout={seconds:g}s"
    # The check may run up to four pods.
    result = await remote.run_orchestra("service", "check", AGENT, *flags, seconds=4 * seconds + 120)
    fields = json.loads(result.out)
    return NodeReport(*(fields[name] for name in NodeReport._fields))


async def _check_through_api(cluster: SshClusterClient, remote: RemoteHost, report: NodeReport) -> list[str]:
    """Runs the second pod, removes it with the image, and returns the limitations that it has found."""
    name = f"{NAME}-{secrets.token_hex(4)}"
    manifest = {
        "apiVersion": "v1",
        "kind": "List",
        "items": [*pods.cluster_objects(name, remote.name, report)],
    }
    try:
        try:
            await cluster.run("create", "-f", "-", stdin=json.dumps(manifest).encode())
        except CommandFailed as error:
            # A quota or a policy is the administrator's choice, and no fault of the node.
            remote.show_note(
                f"persistent volumes are not tested, because the cluster refuses a test: {error}"
            )
            return []
        return await _limitations_of_pod(cluster, name, min(remote.timeout_seconds, _POD_SECONDS))
    finally:
        await _clean_up(cluster, remote, report.image)


async def _limitations_of_pod(cluster: SshClusterClient, name: str, seconds: float) -> list[str]:
    now = asyncio.get_running_loop().time
    deadline = now() + seconds
    why = f"it has not finished after {seconds:g}s: see `orchestra events -n {NAMESPACE}`"
    while now() < deadline:
        await asyncio.sleep(_POLL_SECONDS)
        for pod in await cluster.get_objects(POD, f"-n{NAMESPACE}", f"--field-selector=metadata.name={name}"):
            if pod.status.phase == "Succeeded":
                report = "".join(each.state.terminated.message for each in pod.status.containerStatuses)
                if (found := pods.probe_limitations(report)) is not None:
                    return found
            if stuck := pods.why_stuck(pod):
                return [f"a test pod with a persistent volume does not run: {stuck}"]
    return [f"a test pod with a persistent volume does not run: {why}"]


async def _clean_up(cluster: SshClusterClient, remote: RemoteHost, image: str) -> None:
    selector = f"--selector={pods.selector_of(remote.name)}"
    try:
        await cluster.run(
            "delete", f"-n{NAMESPACE}", "pods,services,pvc", selector, f"--timeout={_POD_SECONDS:g}s"
        )
        await cluster.run("image", "rm", image, f"--node={remote.name}")
    except OrchestraError as error:
        remote.show_note(f"warning: the next run removes what is left of the test: {error}")
