"""Compares a cluster's state with the one before a fault, to tell whether it has recovered."""

from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass

from orchestra.features.chaos.engine.applications import Application, Inventory, applications_of
from orchestra.objects import volumes
from orchestra.objects.pods.readiness import is_ready
from orchestra.objects.volumes.drbd import why_not_redundant
from orchestra.pb.api_v1_pb2 import ClusterMember


@dataclass(frozen=True, slots=True)
class ClusterState:
    """What one poll has seen. `masters` is empty if the store is an external etcd cluster."""

    inventory: Inventory
    masters: Sequence[ClusterMember]
    applications: Mapping[str, Application]

    @classmethod
    def of(cls, inventory: Inventory, masters: Sequence[ClusterMember] = ()) -> "ClusterState":
        return cls(inventory, masters, {each.key: each for each in applications_of(inventory)})

    @property
    def active_masters(self) -> list[str]:
        return sorted(each.name for each in self.masters if _is_active(each))

    @property
    def running_applications(self) -> dict[str, Application]:
        """The applications that have a ready pod."""
        return {key: each for key, each in self.applications.items() if each.ready_pods}

    @property
    def redundant_volumes(self) -> set[str]:
        mirrored = filter(volumes.is_mirrored, self.inventory.volumes)
        return {each.metadata.name for each in mirrored if not why_not_redundant(each)}


def _is_active(master: ClusterMember) -> bool:
    # Only the leader sets `active`. A follower knows only its own connections.
    return master.active if master.HasField("active") else master.started and not master.unreached


def unrecovered(before: ClusterState, now: ClusterState) -> dict[str, str]:
    """Returns what is worse than before, by "node/NAME", "master/NAME", "volume/NAME" or application key."""
    return dict(_regressions(before, now))


def _regressions(before: ClusterState, now: ClusterState) -> Iterator[tuple[str, str]]:
    for node in sorted(set(before.inventory.ready_nodes) - set(now.inventory.ready_nodes)):
        yield f"node/{node}", "is not ready"
    for master in sorted(set(before.active_masters) - set(now.active_masters)):
        yield f"master/{master}", "does not answer"
    existing = {each.metadata.name for each in now.inventory.volumes}
    for volume in sorted((before.redundant_volumes & existing) - now.redundant_volumes):
        yield f"volume/{volume}", "is not redundant"
    for key, was in before.running_applications.items():
        application = now.applications.get(key)
        if application is None:
            # A workload is missing only if somebody has deleted it, or scaled it to zero.
            if was.template is None:
                yield key, "has no pod"
        elif _ready_count(application) < min(_ready_count(was), application.desired):
            yield key, _readiness_text(application)


def starting(state: ClusterState) -> dict[str, str]:
    """Returns the applications that lack ready pods, with their states."""
    applications = state.applications.items()
    return {key: _readiness_text(each) for key, each in applications if _ready_count(each) < each.desired}


def covered_for(node: str, state: ClusterState) -> dict[str, str]:
    """Returns the applications that would survive the loss of a node only thanks to an earlier loss."""
    return {
        key: "still has a temporary replica"
        for key, each in state.applications.items()
        if each.nodes == [node] and len(each.originals) < len(each.pods)
    }


def _ready_count(application: Application) -> int:
    return sum(map(is_ready, application.originals))


def _readiness_text(application: Application) -> str:
    return f"has {_ready_count(application)} of {application.desired} pods ready"


def summary_of(problems: Mapping[str, str]) -> str:
    """Returns the first few of the problems that a function above has found, as a phrase."""
    shown = [f"{name} {problem}" for name, problem in list(problems.items())[:3]]
    rest = len(problems) - len(shown)
    return ", ".join(shown) + (f", and {rest} more" if rest else "")
