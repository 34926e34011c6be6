"""Health checks of a running cluster's nodes, and of the background tasks in a master.

Unlike a kubelet, the agent sends probe packets to other nodes. If these get no reply, it reports that in its
Node's condition PodNetwork, with the name of a `PathFaultType` as the reason.
"""

from collections import defaultdict
from collections.abc import Collection, Iterable, Iterator, Sequence
from typing import Final, NamedTuple

from orchestra.base.versions import UPGRADE_ADVICE
from orchestra.features.diagnosis.model.paths import path_findings, send_only_nodes
from orchestra.objects.findings.finding import DUPLICATE_MACHINE_ID_REMEDY, Finding, abbreviate_names
from orchestra.objects.network.sites import SITE_LABEL
from orchestra.objects.nodes.agent_failure import (
    ACTORS_CRASHING,
    AGENT_RESTARTING,
    SPAWNER_UNRESPONSIVE,
    VITAL_ACTOR_CRASHING,
)
from orchestra.objects.nodes.disk_failure import DISK_FAILURE
from orchestra.objects.nodes.out_of_service import OUT_OF_SERVICE_TAINT, is_out_of_service
from orchestra.objects.pods.isolation import NAMESPACES_DENIED, NO_IMAGES_LABEL, OLD_FILE_VIEW
from orchestra.objects.pods.network import OPEN_POD_PORTS, PORTS_CLOSED
from orchestra.objects.pods.path_faults import PathFaultType, faults_in
from orchestra.objects.pods.readiness import has_too_old_agent, is_site_cut_off
from orchestra.objects.pods.static_pods import STATIC_PODS_HIDDEN
from orchestra.pb import api_v1_pb2 as api
from orchestra.pb import core

# The remedy for machines that were cloned from one disk image, and so share a machine id.
DISK_WARNING_PERCENT: Final = 90
_RUN_DOCTOR_THERE: Final = "run `orchestra doctor` as root there"
# Maps a node condition's type and faulty status to what it means and its remedy.
_CONDITIONS: Final = {
    ("MemoryPressure", "True"): ("memory is short", "see `orchestra top pods -A`, and limit the largest"),
    ("DiskPressure", "True"): ("disk space is short", "make room on the disk of the agent's data directory"),
    (DISK_FAILURE, "True"): (
        "a disk is failing",
        "read `dmesg` there, check the disk's cable and power supply, and repair or replace the disk",
    ),
    ("PIDPressure", "True"): ("process ids are short", "end the program that starts so many processes"),
    ("NetworkUnavailable", "True"): ("the node's address is gone", "restore it, or change --address"),
    # Orchestra's own conditions: whether the pod network works, whether containers' resource limits are
    # enforced, and whether containers run in Linux namespaces.
    ("PodNetwork", "False"): ("the pod network does not work", _RUN_DOCTOR_THERE),
    (PORTS_CLOSED, "True"): (
        "a firewall rule closes ports of Services and pods",
        "accept each port in an earlier rule, as with `iptables -I INPUT -p tcp --dport 443 -j ACCEPT`, "
        'or move the rule to nftables ("Firewalls" in docs/concepts/network.md)',
    ),
    ("LimitsEnforced", "False"): ("limits do not hold", _RUN_DOCTOR_THERE),
    ("PodsIsolated", "False"): ("pods are not isolated", "run the agent as root, without --runtime=host"),
    (ACTORS_CRASHING, "True"): (
        "an actor of the agent keeps crashing",
        "see `orchestra actors node/NAME`, and read that agent's log",
    ),
    (STATIC_PODS_HIDDEN, "True"): (
        "a static pod runs without a mirror pod",
        "correct its manifest there, or remove the obstacle and restart that agent",
    ),
}
# The remedy for each reason with which a connected agent says that its node is not ready.
_AGENT_FAILURES: Final = {
    SPAWNER_UNRESPONSIVE: (
        "read `dmesg` there; after three minutes, the agent replaces the spawner and restarts the pods"
    ),
    VITAL_ACTOR_CRASHING: _CONDITIONS[ACTORS_CRASHING, "True"][1],
}
# The conditions that list pods which lack a protection until they are replaced: a finding's id and problem.
_OUTDATED_PODS: Final = {
    OLD_FILE_VIEW: (
        "node/old-file-view",
        "pods that an older release has started still see their nodes' private files",
    ),
    OPEN_POD_PORTS: ("node/open-pod-ports", "other machines still reach the unpublished ports of these pods"),
}


def actor_findings(tree: api.ActorsResponse) -> Iterator[Finding]:
    """Yields a finding for each actor of a master that keeps crashing, or has failed permanently."""
    for actor in tree.actors:
        if actor.keeps_crashing or (actor.last_error and not actor.running):
            verb = "keeps crashing" if actor.running else "has failed"
            yield Finding(
                f"{actor.name} {verb} on {tree.process.replace('/', ' ')}: {actor.last_error}",
                f"see `orchestra actors {tree.process}`, read that master's log, and restart it",
                is_fatal=False,
                id="/".join((tree.process, *actor.ancestors, actor.name)),
            )


def node_findings(nodes: Sequence[core.Node], absent: Collection[str] | None = None) -> Iterator[Finding]:
    """Yields the faults of the nodes: one finding for each kind of fault, however many nodes have it.

    absent: the nodes that are not connected to the leader. Without it, paths between nodes are not checked.
    """
    if not nodes:
        remedy = (
            "run `orchestra agent --join STRING` on a machine; `orchestra token create` prints the string"
        )
        yield Finding("the cluster has no node, so no pod runs", remedy, is_fatal=True)
    ready = list(filter(_is_ready, nodes))
    yield from _cut_off_findings(nodes)
    if too_old := [node.metadata.name for node in filter(has_too_old_agent, nodes)]:
        problem = f"{_nodes_are(too_old)} refused, because the agent there is too old for the masters"
        yield Finding(problem, UPGRADE_ADVICE, is_fatal=len(too_old) == len(nodes), id="node/too-old")
    yield from _failing_agent_findings(nodes)
    not_ready = [
        node.metadata.name
        for node in nodes
        if not (_is_ready(node) or is_site_cut_off(node) or has_too_old_agent(node) or _own_failure(node))
    ]
    # Nodes that can send but not receive: a ready node reports that it gets their probes, but that its own
    # probes to them get no reply.
    send_only = [name for name in send_only_nodes(ready) if name in not_ready]
    if send_only:
        problem = f"{_nodes_are(send_only)} not ready: packets have come from there, but none arrives there"
        yield Finding(
            problem, "check the machine's cable, switch port and firewall", is_fatal=False, is_quiet=True
        )
    down = [name for name in not_ready if name not in send_only]
    if down:
        remedy = (
            f"switch the machine on and {_RUN_DOCTOR_THERE}; if it is off, move its other pods with "
            f"`orchestra taint node {down[0]} {OUT_OF_SERVICE_TAINT}:NoExecute`; if it is permanently gone: "
            f"`orchestra delete node {down[0]}`"
        )
        if all(_is_agent_away(node) for node in nodes if node.metadata.name in down):
            remedy = "only the agent is away: if it stays so, run `sudo orchestra service start agent` there"
        yield Finding(f"{_nodes_are(down)} not ready", remedy, is_fatal=len(down) == len(nodes))
    if returned := [node.metadata.name for node in filter(is_out_of_service, ready)]:
        remedy = f"run `orchestra taint node {returned[0]} {OUT_OF_SERVICE_TAINT}:NoExecute-`"
        yield Finding(
            f"{_nodes_are(returned)} back, but still marked as out of service",
            remedy,
            is_fatal=False,
            id="node/out-of-service",
        )
    if cordoned := [node.metadata.name for node in nodes if node.spec.unschedulable]:
        remedy = f"when the maintenance is over, run `orchestra uncordon {cordoned[0]}`"
        yield Finding(f"{_nodes_are(cordoned)} cordoned", remedy, is_fatal=False, is_quiet=True)
    yield from _no_images_findings(ready)
    yield from _outdated_pod_findings(nodes)
    yield from _condition_findings([node for node in nodes if _is_ready(node) or _own_failure(node)])
    if absent is not None:
        yield from path_findings(ready, absent)
    yield from _machine_id_findings(ready)


class DiskUsage(NamedTuple):
    node: str
    # A StorageClass's folder, or "" for the agent's data directory.
    folder: str
    used_bytes: int
    free_bytes: int

    @property
    def percent(self) -> int:
        return 100 * self.used_bytes // max(1, self.used_bytes + self.free_bytes)

    @property
    def problem_id(self) -> str:
        return f"node/{self.node}/disk{self.folder}"


def disk_findings(disks: Iterable[DiskUsage]) -> Iterator[Finding]:
    """Warns of filling disks. By default, DiskPressure begins only when at most 1 GiB is left."""
    for disk in disks:
        if disk.percent >= DISK_WARNING_PERCENT:
            place = f"{disk.folder} on node {disk.node}" if disk.folder else f"node {disk.node}"
            yield Finding(
                f"the disk of {place} is filling up: {disk.percent}% is used, "
                f"and {disk.free_bytes / 2**30:.2f} GiB is free",
                "make room on that disk" if disk.folder else _CONDITIONS["DiskPressure", "True"][1],
                is_fatal=False,
                id=disk.problem_id,
            )


def _own_failure(node: core.Node) -> core.NodeCondition | None:
    """Returns the Ready condition if the node's agent has made it false."""
    conditions = node.status.conditions
    return next(
        (each for each in conditions if each.type == "Ready" and each.reason in _AGENT_FAILURES), None
    )


def _failing_agent_findings(nodes: Sequence[core.Node]) -> Iterator[Finding]:
    failures = [(node.metadata.name, failure) for node in nodes if (failure := _own_failure(node))]
    for reason, remedy in _AGENT_FAILURES.items():
        if messages := {name: each.message for name, each in failures if each.reason == reason}:
            names = list(messages)
            problem = f"{_nodes_are(names)} not ready ({names[0]} says: {messages[names[0]]})"
            yield Finding(problem, remedy, is_fatal=len(names) == len(nodes), id=f"node/{reason.lower()}")


def _cut_off_findings(nodes: Sequence[core.Node]) -> Iterator[Finding]:
    names_by_site: defaultdict[str, list[str]] = defaultdict(list)
    for node in filter(is_site_cut_off, nodes):
        names_by_site[node.metadata.labels.get(SITE_LABEL, "")].append(node.metadata.name)
    for site, names in names_by_site.items():
        remedy = (
            "check the site's internet connection; only if its machines are switched off, end the wait with "
            f"`orchestra taint node -l {SITE_LABEL}={site} {OUT_OF_SERVICE_TAINT}:NoExecute`"
        )
        problem = f"site {site} is cut off, and keeps its pods for now: {_nodes_are(names)} not connected"
        yield Finding(problem, remedy, is_fatal=False, is_quiet=True)


def _is_ready(node: core.Node) -> bool:
    return any((each.type, each.status) == ("Ready", "True") for each in node.status.conditions)


def _is_agent_away(node: core.Node) -> bool:
    return any((each.type, each.reason) == ("Ready", AGENT_RESTARTING) for each in node.status.conditions)


def _nodes_are(names: Sequence[str]) -> str:
    return f"nodes {abbreviate_names(names)} are" if len(names) > 1 else f"node {names[0]} is"


def _no_images_findings(nodes: Sequence[core.Node]) -> Iterator[Finding]:
    names_by_denial: defaultdict[str, list[str]] = defaultdict(list)
    for node in nodes:
        for each in node.status.conditions:
            if each.reason == NAMESPACES_DENIED and NO_IMAGES_LABEL in node.metadata.labels:
                names_by_denial[each.message].append(node.metadata.name)
    for denial, names in names_by_denial.items():
        cause, _, remedy = denial.partition(": ")
        problem = f"containers with an image do not start on {abbreviate_names(names)}: {cause}"
        yield Finding(problem, remedy, is_fatal=False, id=f"node/{names[0]}/no-images")


def _outdated_pod_findings(nodes: Sequence[core.Node]) -> Iterator[Finding]:
    for condition_type, (finding_id, problem) in _OUTDATED_PODS.items():
        conditions = (
            each for node in nodes for each in node.status.conditions if each.type == condition_type
        )
        pods = sorted(
            name for each in conditions if each.status == "True" for name in each.message.split(", ")
        )
        if pods:
            namespace, _, name = pods[0].partition("/")
            command = f"orchestra delete pod {name} -n {namespace}"
            remedy = f"restart each, as with `{command}` if a controller replaces it"
            yield Finding(f"{problem}: {', '.join(pods)}", remedy, is_fatal=False, id=finding_id)


def _condition_findings(nodes: Sequence[core.Node]) -> Iterator[Finding]:
    # Maps a condition's type and status to its message on each affected node, by node name.
    messages: defaultdict[tuple[str, str], dict[str, str]] = defaultdict(dict)
    # The other conditions describe how a node is set up, or are reported as the node's own state too.
    broken = set()
    for node in nodes:
        for each in node.status.conditions:
            # `path_findings` reports faults of the network between nodes, unless another version of the agent
            # words them differently.
            if each.reason in PathFaultType.__members__ and any(faults_in(each.message)):
                continue
            if each.reason == NAMESPACES_DENIED and NO_IMAGES_LABEL in node.metadata.labels:
                continue
            # With the agent's flag --network=host, the user has turned off the pod network. That is no fault.
            if (each.type, each.status) in _CONDITIONS and not each.message.endswith("with --network=host"):
                messages[each.type, each.status][node.metadata.name] = each.message
                if each.type in (ACTORS_CRASHING, PORTS_CLOSED, STATIC_PODS_HIDDEN) or (
                    each.type == "PodNetwork" and each.reason != "HostNetwork"
                ):
                    broken.add((each.type, each.status))
    for key, by_name in messages.items():
        fault, remedy = _CONDITIONS[key]
        first, message = next(iter(by_name.items()))
        why = f" ({first} says: {message})" if message else ""
        yield Finding(
            f"{fault} on {abbreviate_names(list(by_name))}{why}",
            remedy,
            is_fatal=False,
            id=f"node/{key[0].lower()}",
            is_quiet=key not in broken,
            is_outage=key[0] == DISK_FAILURE,
        )


def _machine_id_findings(nodes: Sequence[core.Node]) -> Iterator[Finding]:
    """Yields a finding for each machine id that several machines share."""
    # Maps machine id and boot id to a node's name. Several agents on one machine rightly share its machine
    # id, but they also share its boot id, and so count only once.
    boots: defaultdict[str, dict[str, str]] = defaultdict(dict)
    for node in nodes:
        boots[node.status.nodeInfo.machineID][node.status.nodeInfo.bootID] = node.metadata.name
    for machine_id, names in boots.items():
        if machine_id and len(names) > 1:
            listed = abbreviate_names(list(names.values()))
            problem = f"nodes {listed} have one machine id, so DHCP may give them one address"
            yield Finding(problem, DUPLICATE_MACHINE_ID_REMEDY, is_fatal=False, is_quiet=True)
