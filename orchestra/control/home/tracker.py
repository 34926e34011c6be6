"""Follows the nodes and the applications, and says where a pod or a copy of its volume may be placed."""

import asyncio
import contextlib
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from typing import Final, NamedTuple

from orchestra.apiserver import ObjectStore
from orchestra.base.clock import Clock
from orchestra.base.errors import NotFound
from orchestra.base.units import NS_PER_SECOND
from orchestra.control.home import records
from orchestra.control.home.applications import Applications, Member, Standing, member_of
from orchestra.control.home.nodes import NodeMap, allowed_nodes, chosen_nodes
from orchestra.informers import BY_NODE, Informer, Informers, latest
from orchestra.informers.change_detection import METADATA, NO_PART, SPEC
from orchestra.objects import kinds, volumes
from orchestra.objects.copying import copy_of
from orchestra.objects.exposure.nodes import PUBLIC_ADDRESS_LABEL, NodePlace
from orchestra.objects.exposure.policy import Policy, stored_policy
from orchestra.objects.generic.exposed import WORKLOADS, Route, routes_of
from orchestra.objects.generic.templates import template_of
from orchestra.objects.kinds import ApiObject
from orchestra.objects.names import AWAITS_HOME_LABEL
from orchestra.objects.network.ranges import KUBERNETES
from orchestra.objects.pods.phases import FINISHED
from orchestra.objects.volumes.matching import is_reachable
from orchestra.pb import core

# A manifest or a chart creates a workload before the Ingress that makes it private. So an application that is
# neither public nor private gets no away node until it is this old.
SETTLE_SECONDS: Final = 10
_WORKLOADS: Final = {key: kind for key, kind in WORKLOADS.items() if kind is not kinds.DAEMON_SET}
# The controllers of the pods that are on every node, or belong to one.
_NODE_BOUND: Final = ((kinds.DAEMON_SET.api_version, kinds.DAEMON_SET.kind), ("v1", kinds.NODE.kind))
_OWNER_LEVELS: Final = 3
# The index of the pods that no workload describes, by namespace.
_ROOTS: Final = "home-roots"


class Confinement(NamedTuple):
    """The nodes to which a pod's standing confines it. An UNDECIDED pod only prefers them."""

    standing: Standing
    nodes: frozenset[str]


class Home:
    """While there is no away node, it only records the applications that are deleted."""

    def __init__(self, objects: ObjectStore, informers: Informers, clock: Clock) -> None:
        self._objects = objects
        self._informers = informers
        self._clock = clock
        self.records = records.HomeRecords(objects)
        self.away: dict[str, NodePlace] = {}
        # Called when `away` or `policy` has changed.
        self.on_nodes_change: list[Callable[[], None]] = []
        # Called when a pod may have another confinement.
        self.on_change: Callable[[], None] = lambda: None
        # Returns the Gateway API's routes to the Services of a namespace. The edge sets it.
        self.gateway_routes: Callable[[str], Iterable[Route]] = lambda namespace: ()
        self.has_all_routes: Callable[[], bool] = lambda: True
        self._nodes = informers.of(kinds.NODE)
        self._pods = informers.of(kinds.POD)
        self._node_map = NodeMap()
        self._needs_labelling = asyncio.Event()
        # The private nodes whose agents are real, and not simulated.
        self._machines: set[str] = set()
        self._applications: dict[str, Applications] = {}
        self._workloads: list[Informer] = [informers.of(kind) for kind in _WORKLOADS.values()]
        self._entrances: list[Informer] = [informers.of(kinds.SERVICE), informers.of(kinds.INGRESS)]
        self._ranges = informers.of(kinds.SERVICE_CIDR)
        self._nodes.subscribe(self._node_changed)
        self._ranges.subscribe(lambda old, new: self._nodes_changed() if self.away else None)
        self._pods.subscribe(self._member_changed, parts=NO_PART)
        for informer in self._workloads:
            informer.subscribe(self._member_changed, parts=METADATA | SPEC)
        for informer in self._entrances:
            informer.subscribe(lambda old, new: self._forget(latest(old, new).metadata.namespace))

    @property
    def policy(self) -> Policy | None:
        return stored_policy(self._ranges.get("", KUBERNETES))

    async def catch_up(self, revision: int) -> None:
        """Waits until everything that was stored before a pod is known. Call it while a node is away."""
        await self.records.loaded.wait()
        informers: list[Informer] = [self._nodes, self._ranges, *self._workloads, *self._entrances]
        for informer in informers:
            await informer.catch_up(revision)

    async def label_nodes(self) -> None:
        """Stores which nodes await a home, for the masters that start later. Runs on the leader."""
        await self._nodes.synced.wait()
        while True:
            self._needs_labelling.clear()
            for node in filter(self._node_map.has_wrong_label, list(self._nodes.list())):
                with contextlib.suppress(NotFound):
                    await self._objects.mutate(kinds.NODE, "", node.metadata.name, self._correct_label)
            await self._needs_labelling.wait()

    def _correct_label(self, node: core.Node) -> bool:
        if not self._node_map.has_wrong_label(node):
            return False
        if AWAITS_HOME_LABEL in node.metadata.labels:
            del node.metadata.labels[AWAITS_HOME_LABEL]
        else:
            node.metadata.labels[AWAITS_HOME_LABEL] = "true"
        return True

    def confinement(self, pod: core.Pod) -> Confinement | None:
        """Returns None if the pod may run on every node."""
        standing = self.standing(pod)
        if standing is Standing.PUBLIC:
            return None
        nodes = self._nodes_by_name()
        return Confinement(
            standing, allowed_nodes(pod.spec, nodes, self.away) | self._nodes_with_data(pod, nodes)
        )

    def refuses_copy(self, pods: Sequence[core.Pod], holder: str, node: str) -> bool:
        """Whether a node must get no copy of the volume that these pods use, and that `holder` has."""
        if node not in self.away or holder in self.away:
            return False
        nodes = self._nodes_by_name()
        return not pods or not all(
            self.standing(pod) is Standing.PUBLIC or node in chosen_nodes(pod.spec, nodes, self.away)
            for pod in pods
        )

    def pods_away(self) -> list[core.Pod]:
        return [pod for name in self.away for pod in self._pods.by_index(BY_NODE, name)]

    def is_misplaced(self, pod: core.Pod) -> bool:
        """Whether a pod on an away node has become private since it was placed."""
        is_ending = pod.status.phase in FINISHED or pod.metadata.HasField("deletionTimestamp")
        standing = self.standing(pod)
        if is_ending or _is_node_bound(pod) or not standing.is_known_as_private:
            return False
        # Binding has set the pod's own `nodeName`, so only that of its template shows a choice.
        top = self._top_controller(pod)
        template = None if isinstance(top, core.Pod) else template_of(top)
        if template is None and standing is Standing.NEIGHBOR:
            # It may have named its node, as the pod of `orchestra debug node/NAME` does.
            return False
        wishes = copy_of(pod).spec
        wishes.nodeName = "" if template is None else template.spec.nodeName
        nodes = self._nodes_by_name()
        allowed = chosen_nodes(wishes, nodes, self.away) | self._nodes_with_data(pod, nodes)
        return pod.spec.nodeName not in allowed

    def routes_changed(self) -> None:
        """Call it when `gateway_routes` may return something else."""
        if self.away:
            self._applications.clear()
            self.on_change()

    def _nodes_by_name(self) -> dict[str, core.Node]:
        return {node.metadata.name: node for node in self._nodes.list()}

    def standing(self, pod: core.Pod) -> Standing:
        """Without an away node, every pod counts as PUBLIC."""
        if not self.away:
            return Standing.PUBLIC
        if not self.records.loaded.is_set():
            return Standing.TOO_NEW
        member = member_of(pod, self._top_controller(pod).metadata)
        standing = self._applications_in(pod.metadata.namespace).standing(member)
        if standing.stays_at_home and not standing.may_become_public:
            return standing
        # A timestamp that is far in the future must not make the pod wait for that long.
        age_seconds = abs(self._clock.wall_ns() // NS_PER_SECOND - member.created)
        is_new = standing.may_become_public and age_seconds < SETTLE_SECONDS
        return Standing.TOO_NEW if is_new or not self.has_all_routes() else standing

    def _top_controller(self, obj: ApiObject) -> ApiObject:
        for _ in range(_OWNER_LEVELS):
            reference = next((each for each in obj.metadata.ownerReferences if each.controller), None)
            kind = None if reference is None else _WORKLOADS.get((reference.apiVersion, reference.kind))
            if reference is None or kind is None:
                break
            owner = self._informers.find(kind, obj.metadata.namespace, reference.name)
            if owner is None:
                break
            obj = owner
        return obj

    def _nodes_with_data(self, pod: core.Pod, nodes: Mapping[str, core.Node]) -> set[str]:
        """Returns the nodes that reach a volume of the pod which no node at home reaches."""
        found = set()
        for name in volumes.claim_names(pod):
            claim = self._informers.find(kinds.PERSISTENT_VOLUME_CLAIM, pod.metadata.namespace, name)
            volume_name = "" if claim is None else claim.spec.volumeName
            if (volume := self._informers.find(kinds.PERSISTENT_VOLUME, "", volume_name)) is not None:
                holder = volumes.node_of(volume)
                reaching = {each for each, node in nodes.items() if is_reachable(volume, node.metadata)}
                holders = {holder} if holder else reaching
                found |= holders if holders <= self.away.keys() else set()
        return found

    def _applications_in(self, namespace: str) -> Applications:
        if namespace not in self._applications:
            ingresses = self._informers.of(kinds.INGRESS).list(namespace)
            applications = self._applications[namespace] = Applications(
                namespace,
                self._informers.of(kinds.SERVICE).list(namespace),
                [
                    *(route for each in ingresses for route in routes_of(each)),
                    *self.gateway_routes(namespace),
                ],
                self.away.values(),
                self.policy,
                self.records.names(records.LASTING, namespace)
                | self.records.names(records.PASSING, namespace),
                self.records.names(records.SECRETS, namespace),
            )
            for root in self._roots(namespace):
                applications.add(_member(root))
        return self._applications[namespace]

    def _roots(self, namespace: str) -> Iterator[ApiObject]:
        """Yields the workloads and pods that no other workload describes."""
        self._pods.add_index(_ROOTS, _root_namespace, of_metadata=True)
        yield from self._pods.by_index(_ROOTS, namespace)
        for informer in self._workloads:
            yield from filter(_root_namespace, informer.list(namespace))

    def _forget(self, namespace: str) -> None:
        if self._applications.pop(namespace, None) is not None:
            self.on_change()

    def _member_changed(self, old: ApiObject | None, new: ApiObject | None) -> None:
        if not (self.away or (new is None and self._machines)):
            return
        obj = latest(old, new)
        if not _root_namespace(obj):
            return
        namespace = obj.metadata.namespace
        member = _member(obj)
        if new is None and self._ran_at_home(namespace, member):
            self._record(obj, member)
            self._forget(namespace)
        elif (applications := self._applications.get(namespace)) is not None:
            if old is not None and (
                applications.keeps_at_home(member.application) or _member(old).choice != member.choice
            ):
                self._forget(namespace)
            elif new is not None:
                applications.add(member)

    def _ran_at_home(self, namespace: str, member: Member) -> bool:
        is_older = all(member.created < place.joined_seconds for place in self.away.values())
        return is_older or self.records.has_application(namespace, member.application)

    def _record(self, root: ApiObject, member: Member) -> None:
        metadata = root.metadata
        has_operator = member.application != metadata.name
        # A generated name does not return.
        if has_operator or not metadata.generateName:
            is_passing = kinds.kind_of(root) in (kinds.POD, kinds.JOB) and not has_operator
            self.records.add(
                records.PASSING if is_passing else records.LASTING, metadata.namespace, member.application
            )
        for secret in sorted(member.secrets):
            self.records.add(records.SECRETS, metadata.namespace, secret)

    def _node_changed(self, old: core.Node | None, new: core.Node | None) -> None:
        name = latest(old, new).metadata.name
        has_changed = self._node_map.put(name, new)
        if (has_changed and self.away) or (new is not None and self._node_map.has_wrong_label(new)):
            self._needs_labelling.set()
        self._machines.discard(name)
        if (
            new is not None
            and self._node_map.is_private(name)
            and PUBLIC_ADDRESS_LABEL in new.metadata.labels
        ):
            self._machines.add(name)
        away = self._node_map.away() if has_changed else self.away
        if away == self.away:
            if (
                name in away
                and old is not None
                and new is not None
                and old.metadata.labels != new.metadata.labels
            ):
                # The node may have become a master, or one that a pod has chosen.
                self._nodes_changed()
            return
        is_first = not self.away and name in away and self._nodes.synced.is_set()
        self.away = away
        if is_first:
            self._record_young_applications(away[name].joined_seconds)
        self._nodes_changed()

    def _record_young_applications(self, joined_seconds: int) -> None:
        """Records what ran at home without being older than the first away node, which was private before."""
        for namespace in self._informers.of(kinds.NAMESPACE).names():
            for root in self._roots(namespace):
                if root.metadata.creationTimestamp.seconds >= joined_seconds:
                    self._record(root, _member(root))

    def _nodes_changed(self) -> None:
        self._applications.clear()
        self.on_change()
        for notify in self.on_nodes_change:
            notify()


def _root_namespace(obj: ApiObject) -> list[str]:
    """Returns the namespace of an object that is a part of an application and no workload controls."""
    for each in obj.metadata.ownerReferences[:]:
        if each.controller and (
            (each.apiVersion, each.kind) in _WORKLOADS or (each.apiVersion, each.kind) in _NODE_BOUND
        ):
            return []
    return [obj.metadata.namespace]


def _is_node_bound(pod: core.Pod) -> bool:
    return any((each.apiVersion, each.kind) in _NODE_BOUND for each in pod.metadata.ownerReferences)


def _member(root: ApiObject) -> Member:
    template = root if isinstance(root, core.Pod) else template_of(root)
    pod = core.Pod() if template is None else core.Pod(metadata=template.metadata, spec=template.spec)
    return member_of(pod, root.metadata)
