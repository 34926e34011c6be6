"""The problems that nodes report in their conditions. It is pure."""

from collections import defaultdict
from collections.abc import Collection, Iterator, Mapping, Sequence
from typing import Final

from orchestra.base.versions import UPGRADE_ADVICE
from orchestra.features.diagnosis.model.paths import node_name, path_problems, send_only_nodes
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
from orchestra.objects.pods.network import OPEN_POD_PORTS, POD_NETWORK, PORTS_CLOSED
from orchestra.objects.pods.path_faults import PathFaultType, faults_in
from orchestra.objects.pods.readiness import has_too_old_agent, is_ready, is_site_cut_off
from orchestra.objects.pods.static_pods import STATIC_PODS_HIDDEN
from orchestra.objects.problems.problem import (
    DUPLICATE_MACHINE_ID_REMEDY,
    Problem,
    Severity,
    abbreviate_names,
)
from orchestra.pb import core

RUN_DOCTOR_THERE: Final = "run `orchestra doctor` as root there"
_SEE_ACTORS: Final = "see `orchestra actors node/{node}`, and read that agent's log"
# The conditions that are true while a node does not work: the end of the problem's id, cause and remedy.
FAILURES: Final = {
    DISK_FAILURE: (
        "diskfailure",
        "a disk is failing",
        "read `dmesg` there, check the disk's cable and power supply, and repair or replace the disk",
    ),
    "MemoryPressure": (
        "memorypressure",
        "memory is short",
        "see `orchestra top pods -A`, and limit the largest",
    ),
    "DiskPressure": ("disk", "disk space is short", "make room on the disk of the agent's data directory"),
    "PIDPressure": ("pidpressure", "process ids are short", "end the program that starts so many processes"),
    "NetworkUnavailable": ("networkunavailable", "its address is gone", "restore it, or change --address"),
}
# The conditions that are only a warning, by their type and faulty status. Many nodes may share one.
_WARNINGS: Final = {
    (POD_NETWORK, "False"): ("the pod network does not work", RUN_DOCTOR_THERE),
    (PORTS_CLOSED, "True"): (
        "a firewall rule closes ports of Services and pods",
        "accept each port in an earlier rule, as with `iptables -I INPUT -p tcp --dport 443 -j ACCEPT`, "
        'or move the rule to nftables ("Firewalls" in docs/concepts/network.md)',
    ),
    ("LimitsEnforced", "False"): ("limits do not hold", RUN_DOCTOR_THERE),
    ("PodsIsolated", "False"): ("pods are not isolated", "run the agent as root, without --runtime=host"),
    (ACTORS_CRASHING, "True"): ("an actor of the agent keeps crashing", _SEE_ACTORS),
    (STATIC_PODS_HIDDEN, "True"): (
        "a static pod runs without a mirror pod",
        "correct its manifest there, or remove the obstacle and restart that agent",
    ),
}
# The remedy for each reason of the condition Ready that the agent itself explains.
_AGENT_FAILURES: Final = {
    SPAWNER_UNRESPONSIVE: (
        "read `dmesg` there; after three minutes, the agent replaces the spawner and restarts the pods"
    ),
    VITAL_ACTOR_CRASHING: _SEE_ACTORS,
    AGENT_RESTARTING: (
        "only the agent is away: if it stays so, run `sudo orchestra service start agent` there"
    ),
}
# The conditions that list pods which lack a protection until they are replaced: a problem's id and cause.
_OUTDATED_PODS: Final = {
    OLD_FILE_VIEW: (
        "node/old-file-view",
        "pods that an older release has started still see their nodes' private files",
    ),
    OPEN_POD_PORTS: ("node/open-pod-ports", "other machines still reach the unpublished ports of these pods"),
}


def node_problems(nodes: Sequence[core.Node], absent: Collection[str]) -> Iterator[Problem]:
    """`absent` has the nodes that are not connected to the leader."""
    if not nodes:
        remedy = (
            "run `orchestra agent --join STRING` on a machine; `orchestra token create` prints the string"
        )
        yield Problem("node/no-nodes", Severity.FATAL, "the cluster has no node, so no pod runs", remedy)
    ready = list(filter(is_ready, nodes))
    send_only = send_only_nodes(ready)
    for node in nodes:
        if not is_ready(node):
            yield _not_ready(node, is_send_only=node.metadata.name in send_only, is_fatal=not ready)
    reporting = [node for node in nodes if is_ready(node) or _ready_condition(node).status == "False"]
    for node in reporting:
        yield from _failures(node)
    yield from _marked_nodes(nodes)
    yield from _no_images(ready)
    yield from _outdated_pods(nodes)
    yield from _warnings(reporting)
    yield from path_problems(ready, absent)
    yield from _shared_machine_ids(ready)


def shared_warning(
    problem_id: str, names: Sequence[str], cause: str, remedy: str, *, is_quiet: bool = False
) -> Problem:
    """Returns one warning for several nodes. Its texts are about the first, which is its subject."""
    also = f". The same holds for {abbreviate_names(names[1:])}" if names[1:] else ""
    return Problem(
        problem_id,
        Severity.WARNING,
        cause.removesuffix(".") + also,
        remedy,
        subject=node_name(names[0]),
        affects=frozenset(map(node_name, names)),
        is_quiet=is_quiet,
    )


def _ready_condition(node: core.Node) -> core.NodeCondition:
    return next((each for each in node.status.conditions if each.type == "Ready"), core.NodeCondition())


def unready_since(node: core.Node) -> int:
    return _ready_condition(node).lastTransitionTime.seconds


def not_ready_text(node: core.Node) -> str:
    message = _ready_condition(node).message
    return f"it is not ready: {message}" if message else "it is not ready"


def _not_ready(node: core.Node, *, is_send_only: bool, is_fatal: bool) -> Problem:
    name = node.metadata.name
    condition = _ready_condition(node)
    cause = not_ready_text(node)
    if is_site_cut_off(node):
        site = node.metadata.labels.get(SITE_LABEL, "")
        cause = f"its site {site} is cut off, and keeps its pods for now"
        remedy = (
            "check the site's internet connection; only if its machines are switched off, end the wait with "
            f"`orchestra taint node -l {SITE_LABEL}={site} {OUT_OF_SERVICE_TAINT}:NoExecute`"
        )
    elif has_too_old_agent(node):
        cause = "it is refused, because its agent is too old for the masters"
        remedy = UPGRADE_ADVICE
    elif is_send_only:
        cause = "it is not ready: packets have come from there, but none arrives there"
        remedy = "check the machine's cable, switch port and firewall"
    elif condition.reason in _AGENT_FAILURES:
        remedy = _AGENT_FAILURES[condition.reason].format(node=name)
    else:
        remedy = (
            f"switch the machine on and {RUN_DOCTOR_THERE}; if it is off, move its other pods with "
            f"`orchestra taint node {name} {OUT_OF_SERVICE_TAINT}:NoExecute`; if it is permanently gone: "
            f"`orchestra delete node {name}`"
        )
    severity = Severity.FATAL if is_fatal else Severity.PROBLEM
    since = unready_since(node)
    return Problem(f"node/{name}", severity, cause, remedy, subject=node_name(name), since=since)


def _failures(node: core.Node) -> Iterator[Problem]:
    name = node.metadata.name
    for each in node.status.conditions:
        if each.type in FAILURES and each.status == "True":
            aspect, cause, remedy = FAILURES[each.type]
            yield Problem(
                f"node/{name}/{aspect}",
                Severity.PROBLEM,
                f"{cause} ({each.type}): {each.message}".removesuffix(": "),
                remedy,
                subject=node_name(name),
                since=each.lastTransitionTime.seconds,
            )


def _marked_nodes(nodes: Sequence[core.Node]) -> Iterator[Problem]:
    if names := [node.metadata.name for node in nodes if is_out_of_service(node) and is_ready(node)]:
        remedy = f"run `orchestra taint node {names[0]} {OUT_OF_SERVICE_TAINT}:NoExecute-`"
        cause = "it is back, but still marked as out of service"
        yield shared_warning("node/out-of-service", names, cause, remedy)
    if names := [node.metadata.name for node in nodes if node.spec.unschedulable]:
        remedy = f"when the maintenance is over, run `orchestra uncordon {names[0]}`"
        yield shared_warning("node/cordoned", names, "it is cordoned", remedy, is_quiet=True)


def _denies_images(node: core.Node, condition: core.NodeCondition) -> bool:
    return condition.reason == NAMESPACES_DENIED and NO_IMAGES_LABEL in node.metadata.labels


def _no_images(nodes: Sequence[core.Node]) -> Iterator[Problem]:
    names_by_denial: defaultdict[str, list[str]] = defaultdict(list)
    for node in nodes:
        for each in node.status.conditions:
            if _denies_images(node, each):
                names_by_denial[each.message].append(node.metadata.name)
    for denial, names in names_by_denial.items():
        why, _, remedy = denial.partition(": ")
        cause = f"containers with an image do not start: {why}"
        yield shared_warning(f"node/{names[0]}/no-images", names, cause, remedy)


def _outdated_pods(nodes: Sequence[core.Node]) -> Iterator[Problem]:
    for condition_type, (problem_id, cause) in _OUTDATED_PODS.items():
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
            yield Problem(problem_id, Severity.WARNING, f"{cause}: {', '.join(pods)}", remedy)


def _is_warning(node: core.Node, condition: core.NodeCondition) -> bool:
    # `path_problems` has the faults between nodes, unless another version words them differently.
    is_path_fault = condition.reason in PathFaultType.__members__ and any(faults_in(condition.message))
    is_chosen = condition.message.endswith("with --network=host")
    return not (is_path_fault or is_chosen or _denies_images(node, condition))


def _describes_setup(condition: core.NodeCondition) -> bool:
    return condition.type in ("LimitsEnforced", "PodsIsolated") or condition.reason == "HostNetwork"


def _warnings(nodes: Sequence[core.Node]) -> Iterator[Problem]:
    found: defaultdict[tuple[str, str], dict[str, core.NodeCondition]] = defaultdict(dict)
    for node in nodes:
        for each in node.status.conditions:
            if (each.type, each.status) in _WARNINGS and _is_warning(node, each):
                found[each.type, each.status][node.metadata.name] = each
    for key, by_node in found.items():
        yield _warning(by_node, *_WARNINGS[key])


def _warning(by_node: Mapping[str, core.NodeCondition], cause: str, remedy: str) -> Problem:
    names = sorted(by_node, key=lambda name: _describes_setup(by_node[name]))
    first = by_node[names[0]]
    return shared_warning(
        f"node/{first.type.lower()}",
        names,
        f"{cause}: {first.message}".removesuffix(": "),
        remedy.format(node=names[0]),
        is_quiet=_describes_setup(first),
    )


def _shared_machine_ids(nodes: Sequence[core.Node]) -> Iterator[Problem]:
    # By machine id and boot id, a node's name. The agents of one machine share both, and so count only once.
    boots: defaultdict[str, dict[str, str]] = defaultdict(dict)
    for node in nodes:
        boots[node.status.nodeInfo.machineID][node.status.nodeInfo.bootID] = node.metadata.name
    for machine_id, by_boot in boots.items():
        names = list(by_boot.values())
        if machine_id and len(names) > 1:
            cause = "another machine has its machine id, so DHCP may give them one address"
            problem_id = f"node/{names[0]}/machine-id"
            yield shared_warning(problem_id, names, cause, DUPLICATE_MACHINE_ID_REMEDY, is_quiet=True)
