"""What a test does with its cluster. `Cluster` and `AsyncCluster` offer each of these methods."""

import asyncio
import os
import shlex
import textwrap
import time
from collections.abc import Collection, Mapping, Sequence
from typing import Final, TypeAlias

from orchestra.base.errors import OrchestraError
from orchestra.client import Client
from orchestra.client.waiting.readiness import wait_for_object
from orchestra.client.waiting.unready import unready_reason
from orchestra.features.chaos.engine.applications import DAEMON_SET, Inventory, applications_of
from orchestra.features.chaos.engine.survey import read_inventory
from orchestra.features.chaos.engine.weaknesses import services_of
from orchestra.objects.kinds import DAEMON_SET as DAEMON_SET_KIND
from orchestra.objects.kinds import JOB, POD, ApiObject, kind_of
from orchestra.objects.pods.readiness import is_ready
from orchestra.objects.pods.start_order import SERVICE_LABEL
from orchestra.testing.errors import ClusterError
from orchestra.testing.machines.machine import Machine
from orchestra.testing.running import RunningCluster

Source: TypeAlias = str | os.PathLike[str]
# The limit for a command, which may build or pull large images.
_COMMAND_SECONDS: Final = 900.0
_READY_SECONDS: Final = 120.0
_POLL_SECONDS: Final = 0.1


def _words_of(command: str | Sequence[Source]) -> list[str]:
    return shlex.split(command) if isinstance(command, str) else [os.fspath(word) for word in command]


class Operations:
    """The coroutines run on the cluster's event loop."""

    def __init__(self, cluster: RunningCluster) -> None:
        self._cluster = cluster

    async def run(
        self, command: str | Sequence[Source], *, stdin: str = "", timeout: float = _COMMAND_SECONDS
    ) -> str:
        """Runs `orchestra COMMAND` on the cluster, and returns its standard output.

        A string is split into words as by a shell. Raises: CommandError.
        """
        return await self._cluster.run(_words_of(command), stdin.encode(), timeout)

    async def run_on(
        self, machine: str, command: str | Sequence[Source], *, timeout: float = _COMMAND_SECONDS
    ) -> str:
        """Runs any program on a machine, and returns its standard output and error together.

        An isolated machine has its own network, processes and mounts, but the host's files.
        Raises: CommandError, ClusterError.
        """
        if not (words := _words_of(command)):
            raise ValueError("name the program to run")
        return await self._cluster.faults.machine(machine).execute(words, timeout)

    async def apply(
        self, *sources: Source, namespace: str = "", wait: bool = True, timeout: float = _READY_SECONDS
    ) -> None:
        """Applies manifests, folders of them, a Helm chart or a Compose file, and waits until they are ready.

        A string with several lines is the text of manifests. Raises: CommandError, ClusterError.
        """
        if not sources:
            raise ValueError("name what to apply")
        texts = [each for each in sources if isinstance(each, str) and "\n" in each]
        arguments = ["apply", *(f"--filename={os.fspath(each)}" for each in sources if each not in texts)]
        if texts:
            arguments.append("--filename=-")
        if namespace:
            arguments.append(f"--namespace={namespace}")
        if wait:
            arguments += ["--wait", f"--timeout={timeout:g}s"]
        await self.run(arguments, stdin="\n---\n".join(map(textwrap.dedent, texts)))

    async def load_image(self, source: Source, name: str = "") -> None:
        """Makes a local image available to all nodes. Raises: CommandError, ClusterError.

        source: a folder with or without a Dockerfile, a wheel, a program, an archive of `docker save`, or the
            name of an image in the local docker or podman.
        name: the name that manifests use. An archive and a local image have one already.
        """
        from orchestra.testing.images import load_image

        await load_image(self._cluster, source, name)

    async def wait_ready(self, namespace: str = "", *, timeout: float = _READY_SECONDS) -> None:
        """Waits until all applications have their pods, Jobs are complete, and Services have endpoints.

        Pods on a node that is powered off, frozen or cut off do not count, so during such a fault this waits
        for their replacements. Raises: ClusterError, which says what is missing.
        """
        cluster = self._cluster
        await _wait_for_applications(cluster.client, namespace, cluster.faults.silent_machines(), timeout)

    async def address(
        self, service: str, port: int | str | None = None, *, namespace: str = "default"
    ) -> str:
        """Returns a HOST:PORT on localhost that leads to a Service's TCP port, by default its first.

        It waits until the Service accepts a connection. The address stays the same through all faults.
        """
        return await self._cluster.address(namespace, service, port)

    async def url(self, service: str, port: int | str | None = None, *, namespace: str = "default") -> str:
        """Returns `address` as an HTTP URL, without a trailing slash."""
        return f"http://{await self.address(service, port, namespace=namespace)}"

    async def node_of(self, labels: str, *, namespace: str = "default") -> str:
        """Returns the node of a ready pod with these labels, such as "app=web". Raises: ClusterError."""
        pods = (await self._cluster.client.list(POD, namespace, labels=labels)).items
        nodes = {pod.spec.nodeName for pod in pods if is_ready(pod)} - self._cluster.faults.silent_machines()
        if not nodes:
            raise ClusterError(f"no ready pod in the namespace {namespace} has the labels {labels}")
        return min(nodes)

    async def leader(self) -> str:
        """Waits until the masters have a leader, and returns its name. Raises: ClusterError."""
        return await self._cluster.leader()

    async def heal(self, *, wait: bool = True) -> None:
        """Undoes all faults, and waits until their machines are back. Raises: FaultError."""
        await self._cluster.undo(self._cluster.faults.active[::-1], wait=wait)

    async def add_master(self, name: str, *flags: str) -> Machine:
        """Starts a master, such as "m4", that joins with an empty disk. It replaces one of that name."""
        return await self._cluster.add_master(name, flags)

    async def discard_master(self, name: str) -> None:
        """Destroys a master's machine and disk. It stays a member until `run("member remove NAME")`."""
        if name not in self._cluster.daemons.masters:
            raise ValueError(f"the cluster has no master {name!r}")
        if len(self._cluster.daemons.masters) == 1:
            raise ValueError(f"{name} is the cluster's only master")
        await self._cluster.discard_master(name)

    async def diagnose(self) -> str:
        """Returns the report of a failed test: faults, traffic, problems with their causes, and logs."""
        from orchestra.testing.report import describe_cluster, section

        cluster = self._cluster
        traffic = [f"service/{each.service}: {await each.traffic()}" for each in cluster.probes]
        machines = cluster.daemons.machines.values()
        return (
            section("Timeline", cluster.timeline)
            + section("Traffic", traffic)
            + await describe_cluster(cluster.client, cluster.run, machines, had_faults=cluster.had_faults)
            + f"Until the test ends: KUBECONFIG={cluster.environment['KUBECONFIG']}\n"
        )


def _unready_applications(inventory: Inventory, silent_nodes: Collection[str]) -> Mapping[str, str]:
    """Returns why each application lacks ready pods, by its key.

    The masters take seconds to notice a silent node, so its pods do not count even if they look ready.
    """
    found = {}
    for application in applications_of(inventory):
        stranded = [pod for pod in application.pods if pod.spec.nodeName in silent_nodes]
        others = [pod for pod in application.pods if pod.spec.nodeName not in silent_nodes]
        desired = application.desired
        if application.kind == DAEMON_SET:
            desired = min(desired, len(others)) if stranded else desired
        ready = sum(map(is_ready, others))
        if ready < desired or any(map(is_ready, stranded)):
            reasons = [f"{pod.metadata.name} is on the lost node {pod.spec.nodeName}" for pod in stranded]
            reasons += [f"{pod.metadata.name}: {unready_reason(pod)}" for pod in others if not is_ready(pod)]
            found[application.key] = "; ".join([f"{ready} of {desired} pods are ready", *reasons[:3]])
    return found


async def _wait_for_applications(
    client: Client, namespace: str, silent_nodes: Collection[str], seconds: float
) -> None:
    """Waits until workloads are rolled out, Jobs are complete, and Services have endpoints.

    Raises: ClusterError.
    """
    deadline = time.monotonic() + seconds
    while True:
        inventory = await read_inventory(client, namespace)
        unready = _unready_applications(inventory, silent_nodes)
        if not unready:
            break
        if time.monotonic() > deadline:
            lines = [f"not ready after {seconds:g} s:", *(f"{key}: {why}" for key, why in unready.items())]
            raise ClusterError("\n  ".join(lines))
        await asyncio.sleep(_POLL_SECONDS)
    # A DaemonSet's rollout never completes while a node is lost.
    objects: list[ApiObject] = [
        each for each in inventory.workloads if not (silent_nodes and kind_of(each) is DAEMON_SET_KIND)
    ]
    # A Compose service without `restart` is a Job that keeps running.
    jobs = (await client.list(JOB, namespace, labels=f"!{SERVICE_LABEL}")).items
    objects += [job for job in jobs if not job.metadata.ownerReferences]
    for application in applications_of(inventory):
        objects += services_of(application, inventory)
    try:
        for obj in objects:
            if not obj.metadata.ownerReferences:
                remaining = max(1, round(deadline - time.monotonic()))
                await wait_for_object(client, obj, lambda _: None, seconds=remaining)
    except OrchestraError as error:
        raise ClusterError(str(error)) from None
