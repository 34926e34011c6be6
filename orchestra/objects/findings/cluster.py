"""The faults of a running cluster, as pure functions of what its masters say."""

from collections import defaultdict
from collections.abc import Iterator, Sequence
from typing import Final

from orchestra.objects.findings.finding import Finding, some
from orchestra.objects.findings.paths import deaf_nodes, path_findings
from orchestra.objects.pods.path_faults import PathFaultType
from orchestra.pb import api_v1_pb2 as api
from orchestra.pb import core

NEW_MACHINE_ID: Final = (
    "on each copy, run `rm -f /etc/machine-id /var/lib/dbus/machine-id; systemd-machine-id-setup` and "
    "reboot, which may change its address"
)
_THERE: Final = "run `orchestra doctor` as root there"
# Maps a node condition's type and faulty status to what it means and its remedy.
_CONDITIONS: Final = {
    ("MemoryPressure", "True"): ("memory is short", "see `orchestra top pods -A`, and limit the largest"),
    ("DiskPressure", "True"): ("disk space is short", "make room on the disk of the agent's data directory"),
    ("PIDPressure", "True"): ("process ids are short", "end the program that starts so many processes"),
    ("NetworkUnavailable", "True"): ("the node's address is gone", "restore it, or change --address"),
    ("PodNetwork", "False"): ("the pod network does not work", _THERE),
    ("LimitsEnforced", "False"): ("limits do not hold", _THERE),
    ("PodsIsolated", "False"): ("pods are not isolated", "run the agent as root"),
}


def actor_findings(status: api.ClusterStatusResponse) -> Iterator[Finding]:
    for actor in status.actors:
        if not actor.running and actor.last_error:
            problem = f"{actor.name} has failed on master {status.master}: {actor.last_error}"
            yield Finding(problem, "read that master's log, and restart it", False)


def node_findings(nodes: Sequence[core.Node]) -> Iterator[Finding]:
    """Yields the faults of the nodes: one finding for each kind of fault, however many nodes have it."""
    if not nodes:
        remedy = (
            "run `orchestra agent --join STRING` on a machine; `orchestra token create` prints the string"
        )
        yield Finding("the cluster has no node, so no pod runs", remedy, True)
    ready = list(filter(_is_ready, nodes))
    away = [node.metadata.name for node in nodes if not _is_ready(node)]
    if deaf := [name for name in deaf_nodes(ready) if name in away]:
        problem = f"{_nodes_are(deaf)} not ready: packets have come from there, but none arrives there"
        yield Finding(problem, "check the machine's cable, switch port and firewall", False)
    if away := [name for name in away if name not in deaf]:
        remedy = (
            f"switch the machine on and {_THERE}; if it is gone for good: `orchestra delete node {away[0]}`"
        )
        yield Finding(f"{_nodes_are(away)} not ready", remedy, len(away) == len(nodes))
    if cordoned := [node.metadata.name for node in nodes if node.spec.unschedulable]:
        remedy = f"when the maintenance is over, run `orchestra uncordon {cordoned[0]}`"
        yield Finding(f"{_nodes_are(cordoned)} cordoned", remedy, False)
    yield from _conditions(ready)
    yield from path_findings(ready)
    yield from _copies(ready)


def _is_ready(node: core.Node) -> bool:
    return any((each.type, each.status) == ("Ready", "True") for each in node.status.conditions)


def _nodes_are(names: Sequence[str]) -> str:
    return f"nodes {some(names)} are" if len(names) > 1 else f"node {names[0]} is"


def _conditions(nodes: Sequence[core.Node]) -> Iterator[Finding]:
    messages: defaultdict[tuple[str, str], dict[str, str]] = defaultdict(dict)
    for node in nodes:
        for each in node.status.conditions:
            if each.reason in PathFaultType.__members__:
                continue
            # A condition that results from --network=host is what the owner asked for, and not a fault.
            if (each.type, each.status) in _CONDITIONS and not each.message.endswith("with --network=host"):
                messages[each.type, each.status][node.metadata.name] = each.message
    for key, by_name in messages.items():
        (what, remedy), (first, message) = _CONDITIONS[key], next(iter(by_name.items()))
        why = f" ({first} says: {message})" if message else ""
        yield Finding(f"{what} on {some(list(by_name))}{why}", remedy, False)


def _copies(nodes: Sequence[core.Node]) -> Iterator[Finding]:
    # Agents on one machine rightly share its id, and they share its boot too.
    boots: defaultdict[str, dict[str, str]] = defaultdict(dict)
    for node in nodes:
        boots[node.status.nodeInfo.machineID][node.status.nodeInfo.bootID] = node.metadata.name
    for machine_id, names in boots.items():
        if machine_id and len(names) > 1:
            problem = (
                f"nodes {some(list(names.values()))} have one machine id, so DHCP may give them one address"
            )
            yield Finding(problem, NEW_MACHINE_ID, False)
