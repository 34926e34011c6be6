"""Health checks of the masters' Raft group: leadership, quorum, disks and network links."""

from collections import defaultdict
from collections.abc import Iterator, Mapping, Sequence
from functools import partial
from typing import Final

from orchestra.objects.problems.problem import Problem, Severity, abbreviate_names
from orchestra.pb import api_v1_pb2 as api

# Maps the id of each master that answered a direct request to the member list that this master reported.
Views = Mapping[str, Sequence[api.ClusterMember]]

# A ClusterMember.reason. Unlike the others, it leaves the master working.
_SLOW_DISK: Final = "SlowDisk"
# The keys are values of ClusterMember.reason.
_DISK_REMEDIES: Final = {
    "DiskFull": "make room on the disk of its data directory; it recovers by itself",
    "DiskHangs": "check the disk of its data directory, and `dmesg` there",
}
_SLOW_DISK_REMEDY: Final = "give its data directory a faster disk, or keep other writers off that one"
_LINK_REMEDY: Final = "check the firewalls, routes and cables between them"


def master_problems(members: Sequence[api.ClusterMember], views: Views) -> Iterator[Problem]:
    """Yields the faults of the masters. A cluster on an external etcd has no Raft group, so no `members`."""
    if members and not any(member.leader for member in members):
        remedy = (
            "start more than half of the masters; if they are lost, "
            'see "When a majority is lost" in docs/how-to/masters.md'
        )
        yield Problem("master/no-leader", Severity.FATAL, "no master leads, so nothing can change", remedy)
    for member in members:
        name = member.name or member.id
        remedy = f"start it, or run `orchestra member remove {name}` if it is permanently gone"
        # `active` is False in two cases: the member has not answered the leader lately, or it has not
        # answered a direct call from `orchestra doctor`. The second case can apply to the leader too. If
        # `members` comes from a follower, which does not know who answers the leader, `active` may be unset.
        is_silent = member.HasField("active") and not member.active
        # Prefer a master's report about itself, since it knows the state of its disk best.
        self_report = next(
            (each for each in views.get(member.id, ()) if each.id == member.id and each.reason), member
        )
        problem = partial(Problem, f"master/{name}", Severity.PROBLEM)
        if not member.started:
            yield problem(f"master {name} has never started", remedy)
        elif self_report.reason in _DISK_REMEDIES:
            yield problem(f"master {name}: {self_report.problem}", _DISK_REMEDIES[self_report.reason])
        elif is_silent and member.leader:
            cause = f"master {name} leads, but this machine does not reach it at {member.api_address}"
            yield problem(cause, _LINK_REMEDY)
        elif is_silent:
            why = f" ({member.problem})" if member.problem else ""
            if member.id in views:
                yield problem(f"master {name} runs, but does not follow the leader{why}", _LINK_REMEDY)
            else:
                yield problem(f"master {name} at {member.api_address} does not answer{why}", remedy)
        elif member.problem and member.reason != _SLOW_DISK:
            remedy = "run `orchestra doctor` as root there"
            yield problem(f"master {name} has a problem: {member.problem}", remedy)
        elif self_report.reason == _SLOW_DISK:
            cause = f"master {name}: {self_report.problem}"
            yield Problem(f"master/{name}", Severity.WARNING, cause, _SLOW_DISK_REMEDY)
    voters = sum(not member.learner for member in members)
    if voters and voters % 2 == 0:
        cause = f"{voters} masters tolerate no more failed machines than {voters - 1} would"
        yield Problem("master/even", Severity.WARNING, cause, "add a master, or remove one", is_quiet=True)


def version_problems(problem_id: str, versions: Mapping[str, str]) -> Iterator[Problem]:
    """`versions` are those of Orchestra, by names such as "node pi"."""
    by_version = defaultdict(list)
    for name, version in versions.items():
        by_version[version].append(name)
    if len(by_version) > 1:
        listed = (f"{version} on {abbreviate_names(names)}" for version, names in sorted(by_version.items()))
        remedy = "upgrade the older ones, as with `orchestra fleet upgrade`"
        yield Problem(
            problem_id, Severity.WARNING, f"versions differ: {'; '.join(listed)}", remedy, is_quiet=True
        )


def link_problems(views: Views) -> Iterator[Problem]:
    """Yields a problem for each master that cannot reach other masters, although those are running."""
    for id_, members in views.items():
        name = next((each.name for each in members if each.id == id_), id_)
        # `unreached` means that the reporting master has no connection to that member's Raft address.
        missed = [
            f"master {each.name} at {','.join(each.peer_addresses)}"
            for each in members
            if each.unreached and each.id in views
        ]
        if missed:
            cause = f"master {name} does not reach {abbreviate_names(missed)}"
            yield Problem(f"master/{name}/links", Severity.WARNING, cause, _LINK_REMEDY)


def detour_problems(detours: Sequence[api.Detour], members: Sequence[api.ClusterMember]) -> Iterator[Problem]:
    """Yields a problem for each running master that some nodes cannot reach.

    A `Detour` is about one node: `unreached` has the API addresses of the masters that it cannot connect to.
    If the leader is among them, `relay` is another master that forwards the node's messages to the leader.
    """
    # Both are keyed by the API address of the unreachable master.
    nodes: defaultdict[str, list[str]] = defaultdict(list)
    relays: defaultdict[str, set[str]] = defaultdict(set)
    for detour in detours:
        for address in detour.unreached:
            nodes[address].append(detour.node)
            relays[address].update(filter(None, (detour.relay,)))
    by_address = {member.api_address: member for member in members}
    for address, names in nodes.items():
        member = by_address.get(address, api.ClusterMember())
        # A master that is not known to be running is skipped, since the network may not be at fault.
        if members and not (member.active or member.leader):
            continue
        subject = f"nodes {abbreviate_names(sorted(names))} do" if len(names) > 1 else f"node {names[0]} does"
        master = f"master {member.name}" if member.name else "the master"
        cause = f"{subject} not reach {master} at {address}"
        if member.leader and relays[address]:
            cause += f", which leads; relayed by {abbreviate_names(sorted(relays[address]))}"
        yield Problem(f"master/{member.name or address}/unreached", Severity.WARNING, cause, _LINK_REMEDY)
