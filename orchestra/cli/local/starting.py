"""The steps of `orchestra up` around the start of a cluster's processes, with or without -d.

They tell the user what is started and what the nodes lack. For a cluster that has run before, they also wait
until its stored state is current: at first, the store still shows the nodes and pods of the last run.
"""

import contextlib
import os
import shlex
from collections.abc import Mapping
from pathlib import Path
from typing import TYPE_CHECKING

from orchestra.cli.kubeconfig.locations import paths_with_orchestra_entries
from orchestra.cli.local import cluster_flags
from orchestra.cli.local.cluster_flags import ClusterFlags
from orchestra.cli.local.progress import ProgressPrinter, pluralize
from orchestra.client.waiting.watches import watch_objects_until
from orchestra.hosts.local.node_limitations import find_node_limitations, find_shared_ports
from orchestra.hosts.local.readiness import READY_SECONDS
from orchestra.hosts.local.records import ClusterRecord
from orchestra.objects.kinds import NODE, POD
from orchestra.objects.nodes import CONTROL_PLANE_LABEL, CONTROL_PLANE_LABEL_ADDED, is_marked_as_master
from orchestra.objects.pods.readiness import is_ready

if TYPE_CHECKING:
    from orchestra.client import Client
    from orchestra.pb import core


def announce_start(
    flags: ClusterFlags, data_dir: Path, progress: ProgressPrinter, *, given: ClusterFlags
) -> None:
    """Says which cluster is started. `given` has those of the flags that are on this command line."""
    options = cluster_flags.parse_flags(flags).options
    progress.say(
        f"starting {pluralize(options.masters, 'master')} and {pluralize(options.agents, 'agent')}, "
        f"logs in {data_dir}"
    )
    remembered = {name: value for name, value in flags.items() if name not in (*given, "agents", "masters")}
    if remembered:
        progress.say(f"as at its last start: {shlex.join(cluster_flags.as_arguments(remembered))}")


async def finish_start(client: "Client", cluster: ClusterRecord, progress: ProgressPrinter) -> None:
    """Runs once the nodes are Ready: saves the flags, renews kubeconfigs, and warns of what nodes lack."""
    from orchestra.client import Credentials

    if not cluster.is_temporary:
        # The number of agents is always saved, because commands that start the cluster differ in its default.
        cluster_flags.save_flags(cluster.data_dir, {**cluster.flags, "agents": str(len(cluster.agents))})
        await _wait_for_current_statuses(client, cluster)
    progress.say(await _describe_listeners(client, cluster))
    if paths_with_orchestra_entries(os.environ):
        # The user's kubeconfig may still have entries for an earlier cluster at the same address. Update
        # them with this cluster's CA certificate and credentials.
        from orchestra.cli.kubeconfig.renewal import KnownCluster, renew_entries, warn_of_stopped_cluster

        this_cluster = KnownCluster(masters=list(cluster.servers.values()))
        await renew_entries(this_cluster, Credentials(), progress.say)
        warn_of_stopped_cluster(this_cluster, progress.say)
    # Report what the nodes lack, such as a pod network, before the applications can fail because of it.
    for text in await find_node_limitations(client, cluster.data_dir):
        progress.say(f"warning: {text}")
    if not cluster_flags.parse_flags(cluster.flags).options.shared_ports:
        note = await find_shared_ports(client, cluster.agents)
        if note:
            progress.say(note)
    nodes = (await client.list(NODE)).items
    # All nodes share the masters' machine. As in kind, one of them stands for the control plane.
    first = next(iter(cluster.agents), "")
    for node in nodes:
        if node.metadata.name == first and not is_marked_as_master(node):
            marks = {"labels": {CONTROL_PLANE_LABEL: ""}, "annotations": {CONTROL_PLANE_LABEL_ADDED: "true"}}
            await client.patch(NODE, "", first, {"metadata": marks}, "merge")
    names = [node.metadata.name for node in nodes]
    if left_out := [
        name for name in names if name not in cluster.agents and (cluster.data_dir / name).is_dir()
    ]:
        progress.say(
            f"warning: the cluster had more nodes before. Pods that need a volume on {', '.join(left_out)} "
            f"cannot run.\n  Raise --agents, or remove the nodes: orchestra delete node {' '.join(left_out)}"
        )


async def _describe_listeners(client: "Client", cluster: ClusterRecord) -> str:
    nodes = f"{pluralize(len(cluster.agents), 'node')} Ready"
    if len(cluster.servers) == 1:
        return f"the master listens on {cluster.server}, {nodes}"
    leader = (await client.status()).leader
    addresses = ", ".join(
        f"{name} on {address} (leads)" if name == leader else f"{name} on {address}"
        for name, address in cluster.servers.items()
    )
    return f"masters listen: {addresses}; {nodes}"


def has_outdated_status(pod: "core.Pod", cluster_started_at: float) -> bool:
    """Whether a pod is ready according to a status from before the cluster's start."""
    starts = [each.state.running.startedAt.seconds for each in pod.status.containerStatuses if each.ready]
    # The timestamps of objects have whole seconds.
    return is_ready(pod) and any(0 < start < int(cluster_started_at) for start in starts)


async def _wait_for_current_statuses(client: "Client", cluster: ClusterRecord) -> None:
    """Waits until the agents have reported the pods that ended with the cluster's last run."""

    def are_current(pods: "Mapping[str, core.Pod]") -> bool:
        own_pods = (pod for pod in pods.values() if pod.spec.nodeName in cluster.agents)
        return not any(has_outdated_status(pod, cluster.started_at) for pod in own_pods)

    # The wait also runs out if the clock was set back. The statuses are current by then.
    with contextlib.suppress(TimeoutError):
        await watch_objects_until(client, POD, "", are_current, READY_SECONDS)
