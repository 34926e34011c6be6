"""Groups the services of a Compose project into pods, and orders the pods by their dependencies.

Nearly every service has a pod of its own. A service with `network_mode: service:OTHER` is a further container
in the pod of OTHER, which is the *leader* of that group. Later steps of the conversion fill in each group's
pod template.
"""

import re
from collections.abc import Iterator
from dataclasses import dataclass, field
from enum import IntEnum
from graphlib import CycleError, TopologicalSorter

from orchestra.features.compose.conversion.builds import choose_image
from orchestra.features.compose.conversion.context import Context
from orchestra.features.compose.conversion.extension import ServiceExtension, service_extension
from orchestra.features.compose.conversion.labels import NameAllocator, label_value
from orchestra.features.compose.model import Dependency, Service
from orchestra.features.compose.project import KeyPath
from orchestra.objects.pods.docker_options import ContainerOptions
from orchestra.pb import core


class Restart(IntEnum):
    """When a container is restarted. A pod has the highest value among its containers."""

    NEVER = 0
    ON_FAILURE = 1
    ALWAYS = 2

    @property
    def policy(self) -> str:
        """The value for a restartPolicy."""
        return ("Never", "OnFailure", "Always")[self]


@dataclass(slots=True, eq=False)
class Member:
    """A service, and the container that is being built for it."""

    name: str
    service: Service
    extension: ServiceExtension
    restart: Restart
    # With Restart.ON_FAILURE, the most restarts. 0 means no limit.
    retries: int
    container: core.Container
    options: ContainerOptions = field(default_factory=ContainerOptions)
    # The variables that stand for substituted words (see `container/substituted.py`).
    hidden: dict[str, bytes] = field(default_factory=dict)
    # The paths of its unsaved volumes (see `mounts.py`).
    unsaved_volumes: set[str] = field(default_factory=set)

    @property
    def has_other_user(self) -> bool:
        """Whether the service's `user` names a user other than root."""
        return self.service.get("user", "").partition(":")[0] not in ("", "0", "root")

    def path(self, *keys: str | int) -> KeyPath:
        """Returns the path of one of the service's keys."""
        return ("services", self.name, *keys)


@dataclass(slots=True, eq=False)
class Group:
    """The services of one pod, and the pod template that is being built for them."""

    # Each member comes after those that it depends on, and the leader is the first.
    members: list[Member]
    leader: Member
    # The pod's containers are added last, by `pods.assemble_pod`.
    template: core.PodTemplateSpec = field(default_factory=core.PodTemplateSpec)
    volume_names: NameAllocator = field(default_factory=NameAllocator)
    # The `depends_on` entries for services in other pods: who has the entry, whom it names, and its value.
    dependencies: list[tuple[Member, str, Dependency]] = field(default_factory=list)
    # The only node that the file allows, or "".
    required_node: str = ""
    # The names of the pod's claims whose data is on one node.
    local_claims: set[str] = field(default_factory=set)
    # The value of REPLICA_CLAIMS.
    replica_claims: dict[str, list[str]] = field(default_factory=dict)
    # Whether the pod uses files or devices of particular nodes.
    is_pinned: bool = False
    # Whether it writes to a volume or a bind mount, or has a device, which no second pod may use meanwhile.
    is_stateful: bool = False

    @property
    def name(self) -> str:
        """The name of the workload and of its headless Service."""
        return self.leader.container.name

    @property
    def label(self) -> str:
        """The value of SERVICE_LABEL."""
        return label_value(self.leader.name)

    @property
    def restart(self) -> Restart:
        return max(member.restart for member in self.members)

    @property
    def pod_restart(self) -> Restart:
        """The pod's restartPolicy, which a container may override with its own.

        With a limit of restarts it is NEVER, and the node enforces the limit. If a Job enforced it, the Job
        would delete the pod and its log after the last failure.
        """
        has_limit = any(member.retries for member in self.members)
        return Restart.NEVER if has_limit and self.restart is Restart.ON_FAILURE else self.restart

    @property
    def replicas(self) -> int:
        service = self.leader.service
        return service.get("scale", service.get("deploy", {}).get("replicas", 1))

    @property
    def is_global(self) -> bool:
        """Whether the file asks for a pod on each node."""
        return self.leader.service.get("deploy", {}).get("mode") == "global"


def group_services(context: Context) -> list[Group]:
    """Returns the project's pods. Each comes after those that it depends on."""
    members = {name: _new_member(context, name) for name in sorted(context.services)}
    leaders = {name: _leader_of(context, name) for name in members}
    groups = {name: Group([member], member) for name, member in members.items() if leaders[name] == name}
    for name in _in_dependency_order(context):
        if leaders[name] != name:
            groups[leaders[name]].members.append(members[name])
    for group in groups.values():
        for member in group.members:
            for name, dependency in sorted(member.service.get("depends_on", {}).items()):
                if name in members and leaders[name] != group.leader.name:
                    group.dependencies.append((member, name, dependency))
    return _sort_groups(context, groups, leaders)


def referenced_service(context: Context, mode: str) -> str | None:
    """Returns the project's service that a value such as `service:vpn` or `container:vpn-1` names."""
    kind, _, name = mode.partition(":")
    if kind == "service":
        return name if name in context.services else None
    if kind != "container":
        return None
    for key, service in context.services.items():
        if name == service.get("container_name", f"{context.project.name}-{key}-1"):
            return key
    return None


def _new_member(context: Context, name: str) -> Member:
    container = core.Container(
        name=context.service_names.allocate(name, name), image=choose_image(context, name)
    )
    restart, retries = _restart_of(context, name)
    return Member(name, context.services[name], service_extension(context, name), restart, retries, container)


def _restart_of(context: Context, name: str) -> tuple[Restart, int]:
    """Returns a service's restart policy, and its limit of restarts."""
    service = context.services[name]
    deploy = service.get("deploy", {})
    is_job = deploy.get("mode", "").endswith("-job")
    path: KeyPath = ("services", name, "restart")
    # Like Swarm, a global service is kept running by default.
    text = service.get("restart", "always" if deploy.get("mode") == "global" else "no")
    if "restart_policy" in deploy:
        policy = deploy["restart_policy"]
        path = ("services", name, "deploy", "restart_policy")
        text = f"{policy.get('condition', 'any')}:{policy.get('max_attempts', 0)}"
    found = re.fullmatch(r"(no|none|false|on-failure|always|any|unless-stopped)(?::([0-9]{1,9}))?", text)
    if found is None:
        context.error(path, "must be no, always, unless-stopped, on-failure or on-failure:RETRIES")
        return Restart.NEVER, 0
    retries = int(found[2] or 0)
    if found[1] in ("no", "none", "false"):
        return Restart.NEVER, 0
    if found[1] == "on-failure" or is_job:
        return Restart.ON_FAILURE, retries
    if retries:
        context.warn(path, "the number of restarts is limited only with the condition on-failure")
    return Restart.ALWAYS, 0


def _leader_of(context: Context, name: str) -> str:
    """Returns the service in whose network namespace a service runs, which may be itself."""
    chain = [name]
    while True:
        mode = context.services[chain[-1]].get("network_mode", "")
        if not mode.startswith(("service:", "container:")):
            return chain[-1]
        path = ("services", chain[-1], "network_mode")
        other = referenced_service(context, mode)
        if other is None:
            context.error(
                path,
                f"{mode} is not in this project, and only services of one project can share a network "
                "namespace: put both into one project, for example with `include`",
            )
            return chain[-1]
        if other in chain:
            context.error(path, f"the services {', '.join(sorted(chain))} use each other's network")
            return name
        chain.append(other)


def _in_dependency_order(context: Context) -> Iterator[str]:
    """Yields the names of the services. The loader has refused cycles."""
    graph = {name: sorted(context.services[name].get("depends_on", {})) for name in sorted(context.services)}
    return (name for name in TopologicalSorter(graph).static_order() if name in context.services)


def _sort_groups(context: Context, groups: dict[str, Group], leaders: dict[str, str]) -> list[Group]:
    """Sorts the groups by their dependencies. A cycle, which a shared pod can cause, is cut."""
    while True:
        graph = {
            name: [leaders[other] for _, other, _ in group.dependencies] for name, group in groups.items()
        }
        try:
            return [groups[name] for name in TopologicalSorter(graph).static_order()]
        except CycleError as error:
            cycle = set(error.args[1])
        shared = next(groups[name] for name in sorted(cycle) if len(groups[name].members) > 1)
        entries = [entry for entry in shared.dependencies if leaders[entry[1]] in cycle]
        # The last entry is that of a member that starts late, and not one that the leader needs.
        member, other, _ = entries[-1]
        shared.dependencies.remove(entries[-1])
        context.warn(
            member.path("depends_on", other),
            f"is not waited for: {member.name} starts in the pod of {shared.leader.name}, which "
            f"{other} waits for",
        )
