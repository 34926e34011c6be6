"""The node autoscaler's control loop. See docs/how-to/nodes-by-demand.md.

Each *round* makes a plan with `plan.fill_plan`, and carries it out: it cordons nodes, evicts pods, deletes
Nodes, and runs the provider. A node that is being removed is "leaving".

This controller copies a shape's labels and taints to its nodes. It skips restricted labels, such as
node-role.kubernetes.io/worker. A node declares its own shape, in the label SHAPE_LABEL, so copying them would
let any node obtain the restricted labels of any shape.
"""

import asyncio
from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass, replace
from functools import partial
from typing import TYPE_CHECKING, Final

from orchestra.aio.backoff import Backoff
from orchestra.aio.time_slicing import iterate_time_sliced
from orchestra.aio.waiting import wait_until_set
from orchestra.apiserver.authors import controller_author, writing_as
from orchestra.apiserver.recorder import EventType
from orchestra.apiserver.verbs.evicting import EVICTION_API_CAUSE
from orchestra.base.errors import ApiError, Conflict, NotFound, TooManyRequests
from orchestra.base.log import get_logger
from orchestra.base.units import NS_PER_SECOND
from orchestra.control.controllers.framework.contract import ControllerContext, key_of
from orchestra.control.controllers.framework.writes import delete_options, unless_gone
from orchestra.control.scheduling.volume_constraints import PodClaims
from orchestra.features.node_autoscaler import state
from orchestra.features.node_autoscaler.plan import fill_plan
from orchestra.features.node_autoscaler.provider import Provider
from orchestra.features.node_autoscaler.shapes import SHAPE_LABEL, NodeShape, shape_name
from orchestra.features.node_autoscaler.snapshot import ScalingInput, ScalingPlan
from orchestra.features.node_autoscaler.state import (
    DRAINING,
    REMOVED,
    REMOVING,
    ShapeRecord,
    set_stage,
    stage_of,
)
from orchestra.informers import BY_NODE
from orchestra.informers.attachment_caches import AttachmentCaches
from orchestra.informers.storage_capacity import CapacityTracker
from orchestra.objects import kinds
from orchestra.objects.copying import copy_of
from orchestra.objects.kinds import CONFIG_MAP, NODE, POD, ApiObject, name_of
from orchestra.pb import core, meta

if TYPE_CHECKING:
    from orchestra.objects.kinds.families import ScalableObject

log = get_logger("demand")

# Like an eviction through the Eviction API, but with the autoscaler's own message.
_EVICTION_CAUSE: Final = replace(EVICTION_API_CAUSE, message="the node is not needed")
_OWNER_KINDS: "Final[tuple[kinds.Kind[ScalableObject], ...]]" = (
    kinds.REPLICA_SET,
    kinds.REPLICATION_CONTROLLER,
    kinds.STATEFUL_SET,
)
_WATCHED_KINDS: Final = (
    NODE,
    POD,
    kinds.DAEMON_SET,
    kinds.POD_DISRUPTION_BUDGET,
    kinds.PERSISTENT_VOLUME,
    kinds.RESOURCE_SLICE,
)
# The kinds that decide which devices a pod's ResourceClaims can get.
_DEVICE_KINDS: "Final[tuple[kinds.Kind, ...]]" = (
    kinds.RESOURCE_SLICE,
    kinds.DEVICE_CLASS,
    kinds.DEVICE_TAINT_RULE,
    kinds.RESOURCE_CLAIM,
    kinds.RESOURCE_CLAIM_TEMPLATE,
)
# The pause before each round, so that pods which are created together result in one order.
_GATHER_SECONDS: Final = 1.0
# The longest wait between rounds while there is an open order, a back-off, or an idle or leaving node.
_POLL_SECONDS: Final = 2.0
# Planning yields to the event loop whenever it has run for this long.
_SLICE_NS: Final = 2_000_000
# After planning, the loop sleeps for this many times the time that planning took, to bound its CPU use.
_PAUSE_FACTOR: Final = 10
# One round records Events with the same reason for at most this many pods.
_EVENTS_MAX: Final = 100


@dataclass(frozen=True, slots=True)
class _ProviderRun:
    """One run of the provider. It is kept until its outcome has been written to the store."""

    shape: NodeShape
    # How many nodes to add, and the names of the nodes to remove. A run does only one of the two.
    add: int
    remove: Sequence[str]
    # Its result is that of `Provider.run`.
    task: "asyncio.Future[str]"


class NodeAutoscaler:
    """Runs a round after each relevant change in the cluster.

    Rounds also run periodically while there is an open order, a back-off, or an idle or leaving node.
    `space` tracks the disk space that is left for new volumes. `is_master` tells if a master runs on a node.
    """

    def __init__(
        self,
        context: ControllerContext,
        space: CapacityTracker,
        provider: Provider,
        is_master: Callable[[core.Node], bool],
    ) -> None:
        self._objects = context.objects
        self._clock = context.clock
        self._informer_of = context.informers.of
        self._recorder = context.recorder("node-demand")
        self._provider = provider
        self._is_master = is_master
        self._new_pod_claims = partial(PodClaims, AttachmentCaches(context.informers), space=space)
        self._informers = context.informers
        self._home = context.home
        self._changed = asyncio.Event()
        # The provider's current run. Only one runs at a time.
        self._run: _ProviderRun | None = None
        # The ConfigMap with the shapes' records, as last read or written. None if it does not exist.
        self._config_map: core.ConfigMap | None = None
        # By node name: the monotonic time since which every plan has found the node unneeded.
        self._unneeded_since_ns: dict[str, int] = {}
        # By uid of a pod or node: the message of its last explanatory Event, so that it is not repeated.
        self._last_messages: dict[str, str] = {}
        # The uids of the nodes that lack restricted labels of their shape, and have had an Event about that.
        self._warned_about_labels: set[str] = set()
        # How many plans have been made. The planner uses it to examine different nodes each time.
        self._plan_count = 0
        # How many more rounds must run even if nothing changes. In a large cluster, each plan checks only
        # some of the nodes for removal, so it takes several rounds to check them all.
        self._rounds_left = 0
        # When the last plan was made, in seconds since the epoch.
        self._planned_at = 0
        # The nodes as the last plan saw them, by name. A write based on one of them fails with Conflict if
        # the Node has changed since.
        self._planned_nodes: dict[str, core.Node] = {}

    async def run(self) -> None:
        """Runs rounds until it is cancelled, and then cancels the provider's current run, if there is one."""
        await self._informers.wait_synced()
        self._changed.set()
        subscriptions = [
            self._informer_of(kind).subscribe(lambda old, new: self._changed.set(), replays=False)
            for kind in _WATCHED_KINDS
        ]
        backoff = Backoff(200, 10_000, rng=self._objects.rng)
        try:
            while True:
                await asyncio.sleep(_GATHER_SECONDS)
                has_changed = self._changed.is_set()
                self._changed.clear()
                try:
                    with writing_as(controller_author("node-demand")):
                        is_busy = await self._round(has_changed=has_changed)
                except ApiError as error:
                    write_log = log.debug if isinstance(error, Conflict | NotFound) else log.warning
                    write_log("a step of the node autoscaler has failed, retrying", why=error)
                    await asyncio.sleep(backoff.next_ms() / 1000)
                    continue
                backoff.reset()
                await wait_until_set(self._changed, _POLL_SECONDS if is_busy else None)
        finally:
            for unsubscribe in subscriptions:
                unsubscribe()
            if (run := self._run) is not None:
                self._run = None
                run.task.cancel()
                await asyncio.wait([run.task])

    async def _round(self, *, has_changed: bool) -> bool:
        """Runs one round. Returns whether another round is due even if nothing changes."""
        await self._catch_up()
        await self._finish_provider_run()
        await self._apply_shapes()
        await self._catch_up()
        for shape in self._provider.shapes:
            await self._update_open_order(shape)
        plan, busy_ns = await self._plan()
        now_ns = self._clock.monotonic_ns()
        self._unneeded_since_ns = {name: self._unneeded_since_ns.get(name, now_ns) for name in plan.unneeded}
        self._plan_count += 1
        self._rounds_left = plan.rounds - 1 if has_changed else max(0, self._rounds_left - 1)
        await self._carry_out(plan)
        self._explain(plan)
        await asyncio.sleep(_PAUSE_FACTOR * busy_ns / NS_PER_SECOND)
        records = map(self._record_of, self._provider.shapes)
        # A back-off may have blocked an order in this plan, and have ended since. Testing it at `_planned_at`
        # instead of now ensures that another round follows and places that order.
        is_waiting = any(each.coming or each.is_backing_off(self._planned_at) for each in records)
        has_leaving_nodes = any(stage_of(node).name for node in self._informer_of(NODE).list())
        return bool(is_waiting or has_leaving_nodes or plan.unneeded or self._rounds_left)

    async def _catch_up(self) -> None:
        """Confirms that this master leads, and waits until the informers have every earlier write.

        Even a write that has raised an error, such as a timeout, may have been committed.
        """
        # Commits an empty transaction, which raises Unavailable if this master is no longer the leader.
        await self._objects.check_guards()
        for kind in (CONFIG_MAP, *_WATCHED_KINDS):
            await self._informer_of(kind).wait_revision(self._objects.store.revision)
        self._config_map = self._informer_of(CONFIG_MAP).get(state.NAMESPACE, state.NAME)

    def _now(self) -> int:
        return self._clock.wall_ns() // NS_PER_SECOND

    def _nodes_of(self, shape: NodeShape) -> list[core.Node]:
        return [node for node in self._informer_of(NODE).list() if shape_name(node) == shape.name]

    def _record_of(self, shape: NodeShape) -> ShapeRecord:
        return state.record_from(
            self._config_map.data.get(shape.name, "") if self._config_map is not None else ""
        )

    async def _write_record(self, shape: NodeShape, record: ShapeRecord) -> None:
        if self._config_map is None:
            metadata = meta.ObjectMeta(namespace=state.NAMESPACE, name=state.NAME)
            self._config_map = await self._objects.create(
                core.ConfigMap(metadata=metadata, data={shape.name: record.to_json()})
            )
        elif self._config_map.data.get(shape.name) != record.to_json():
            changed = copy_of(self._config_map)
            changed.data[shape.name] = record.to_json()
            self._config_map = await self._objects.update(changed)

    async def _record_failure(self, shape: NodeShape, undelivered: int, problem: str) -> None:
        """Records a failure of the provider, and subtracts `undelivered` nodes from the open order."""
        record = self._record_of(shape).with_failure(undelivered, problem, self._now())
        await self._write_record(shape, record)
        assert self._config_map is not None
        self._recorder.record(self._config_map, "Warning", "ProviderFailed", f"Shape {shape.name}: {problem}")

    async def _apply_shapes(self) -> None:
        """Adds to each node the labels and taints of its shape that it lacks."""
        shapes = {shape.name: shape for shape in self._provider.shapes if shape.labels or shape.taints}
        lacking_labels = set()
        nodes = self._informer_of(NODE).list() if shapes else []
        async for node in iterate_time_sliced(nodes):
            shape = shapes.get(shape_name(node))
            if shape is None:
                continue
            if missing := shape.missing_restricted_labels(node):
                lacking_labels.add(node.metadata.uid)
                self._warn_about_labels(node, missing)
            changed = copy_of(node)
            if shape.apply_to(changed):
                try:
                    await self._objects.update(changed)
                except ApiError as error:
                    if not error.is_from_review:
                        raise
                    # An admission webhook that rejects one node must not block the rest of the round.
                    log.warning("cannot add the labels and taints of its shape to a node", why=error)
        self._warned_about_labels = lacking_labels

    def _warn_about_labels(self, node: core.Node, labels: Mapping[str, str]) -> None:
        if node.metadata.uid in self._warned_about_labels:
            return
        self._warned_about_labels.add(node.metadata.uid)
        pairs = " ".join(f"{key}={value}" for key, value in sorted(labels.items()))
        command = f"orchestra label node {node.metadata.name} {pairs}"
        message = f"A shape gives a node no restricted labels: have the provider run `{command}`"
        self._recorder.record(node, "Warning", "LabelsIgnored", message)

    async def _update_open_order(self, shape: NodeShape) -> None:
        """Subtracts the nodes that have joined from a shape's order, and gives it up at its deadline."""
        before = self._record_of(shape)
        if not before.coming:
            return
        record = before.with_arrivals(self._nodes_of(shape))
        await self._write_record(shape, record)
        seconds = self._provider.timeout_seconds
        # An order is late once its deadline has passed. A deadline is set `seconds` ahead, so one that is far
        # later than that means that the clock has been set back. Such an order counts as late too.
        is_late = not 0 <= record.deadline - self._now() <= 2 * seconds + 1
        if record.coming and is_late and (self._run is None or self._run.shape is not shape):
            await self._record_failure(
                shape, record.coming, f"{_count_nodes_text(record.coming)} did not join within {seconds:g}s"
            )

    async def _finish_provider_run(self) -> None:
        """Writes the outcome of the provider's run to the store, if the run has finished."""
        run = self._run
        if run is None or not run.task.done():
            return
        problem = run.task.result()
        for name in run.remove:
            node = self._informer_of(NODE).get("", name)
            if node is not None and stage_of(node).name == REMOVING:
                await self._set_stage(node, DRAINING if problem else REMOVED)
                if problem:
                    self._recorder.record(node, "Warning", "ScaleDownFailed", f"The node stays: {problem}")
        # Forget the run before `_record_failure` subtracts `run.add` from the order. That write may raise
        # although it was committed, and the next round must not subtract the same nodes again.
        self._run = None
        if problem:
            await self._record_failure(run.shape, run.add, problem)
        elif run.remove:
            await self._write_record(
                run.shape, replace(self._record_of(run.shape), failures=0, problem="", retry=0)
            )

    async def _plan(self) -> tuple[ScalingPlan, int]:
        """Returns a plan, and roughly how many nanoseconds of computation it took."""
        informer_of = self._informer_of
        provider = self._provider
        plan = ScalingPlan()
        self._planned_at = self._now()
        nodes = informer_of(NODE).list()
        removable = {shape.name for shape in provider.shapes if shape.removable}
        # There is nothing to plan without an unscheduled pod, a shape below its minimum, a leaving node, or a
        # node whose shape allows scale-down. The index BY_NODE has unscheduled pods under the node name "".
        if not (
            informer_of(POD).count_by_index(BY_NODE, "")
            or any(shape.min_nodes > len(self._nodes_of(shape)) for shape in provider.shapes)
            or any(shape_name(node) in removable or stage_of(node).name for node in nodes)
        ):
            return plan, 0
        began_ns = self._clock.monotonic_ns()
        due_ns = began_ns - provider.idle_seconds * NS_PER_SECOND
        cluster = ScalingInput(
            now=self._planned_at,
            shapes=provider.shapes,
            nodes=nodes,
            pods=informer_of(POD).iterate_sync(),
            timeout_seconds=provider.timeout_seconds,
            records={shape.name: self._record_of(shape) for shape in provider.shapes},
            unneeded=self._unneeded_since_ns.keys(),
            overdue={name for name, since_ns in self._unneeded_since_ns.items() if since_ns <= due_ns},
            plan_number=self._plan_count,
            is_master=self._is_master,
            daemon_sets=informer_of(kinds.DAEMON_SET).list(),
            owners={each.metadata.uid: each for kind in _OWNER_KINDS for each in informer_of(kind).list()},
            budgets=informer_of(kinds.POD_DISRUPTION_BUDGET).list(),
            volumes=informer_of(kinds.PERSISTENT_VOLUME).list(),
            namespaces=informer_of(kinds.NAMESPACE).list(),
            # A pod that a NetworkPolicy selects needs a node that can enforce it, which not all nodes can.
            policies=informer_of(kinds.NETWORK_POLICY).list(),
            claims=self._new_pod_claims,
            standing=None if self._home is None else self._home.standing,
            device_objects=lambda: [each for kind in _DEVICE_KINDS for each in informer_of(kind).list()],
        )
        busy_ns = 0
        slice_began_ns = began_ns
        for _ in fill_plan(cluster, plan):
            if (slice_ns := self._clock.monotonic_ns() - slice_began_ns) > _SLICE_NS:
                await asyncio.sleep(0)
                busy_ns += slice_ns
                slice_began_ns = self._clock.monotonic_ns()
        self._planned_nodes = {name_of(node): node for node in nodes}
        return plan, busy_ns

    async def _set_stage(self, node: core.Node, stage: str) -> None:
        """Writes a node's stage, unless the node has changed since it was read. Raises: Conflict."""
        changed = copy_of(node)
        set_stage(changed, stage, self._now())
        await self._objects.update(changed)

    async def _carry_out(self, plan: ScalingPlan) -> None:
        for name, (stage, why) in plan.stages.items():
            node = self._planned_nodes[name]
            await self._set_stage(node, stage)
            if not stage:
                self._recorder.record(node, "Normal", "ScaleDownCancelled", f"The node stays: {why}")
            else:
                # The new stage is DRAINING. If the node was leaving already, its removal has timed out.
                event_type: EventType = "Warning" if stage_of(node).name else "Normal"
                self._recorder.record(
                    node, event_type, "ScaleDown", f"The node is drained for removal: {why}"
                )
        for name in plan.delete:
            options = delete_options(self._planned_nodes[name], unchanged=True)
            await unless_gone(self._objects.delete(NODE, "", name, options))
        for pod in plan.evict:
            try:
                await unless_gone(self._objects.evict(*key_of(pod), delete_options(pod), _EVICTION_CAUSE))
            except ApiError as error:
                # Usually a PodDisruptionBudget forbids it. A later plan cancels a drain that takes too long.
                write_log = log.debug if isinstance(error, TooManyRequests) else log.info
                write_log("an eviction was refused", pod=name_of(pod), why=error)
        for shape in self._provider.shapes:
            if self._run is None and plan.add.get(shape.name):
                pods = plan.triggering_pods.get(shape.name, [])
                await self._start_provider(shape, add=plan.add[shape.name], remove=[], pods=pods)
        for shape in self._provider.shapes:
            if self._run is None and plan.drained.get(shape.name):
                await self._start_provider(shape, add=0, remove=plan.drained[shape.name], pods=[])

    async def _start_provider(
        self, shape: NodeShape, add: int, remove: Sequence[str], pods: Sequence[core.Pod]
    ) -> None:
        """Starts the provider, to add `add` nodes for `pods`, or to remove the nodes named in `remove`.

        The request is written to the store first, so that a new leader does not repeat it.
        """
        nodes = self._nodes_of(shape)
        record = self._record_of(shape)
        if add:
            record = record.with_order(add, nodes, self._now() + int(self._provider.timeout_seconds))
        await self._write_record(shape, record)
        remove = [name for name in remove if await self._begin_removal(name)]
        if not add and not remove:
            return
        # The ordered nodes that have no Node object yet.
        unregistered = max(0, record.coming - len(record.newcomers(nodes)))
        leaving = {name_of(node) for node in nodes if stage_of(node).name in (REMOVING, REMOVED)}.union(
            remove
        )
        request = {
            "version": 1,
            "shape": shape.name,
            "add": add,
            "remove": list(remove),
            # How many machines the shape should have afterwards, including those that were ordered earlier.
            "wanted": len(nodes) + unregistered - len(leaving),
            "nodes": sorted(map(name_of, nodes)),
            "resources": dict(shape.resources),
            "labels": {**shape.labels, SHAPE_LABEL: shape.name},
            "taints": [{"key": key, "value": value, "effect": effect} for key, value, effect in shape.taints],
        }
        self._run = _ProviderRun(shape, add, remove, asyncio.ensure_future(self._provider.run(request)))
        self._run.task.add_done_callback(lambda _: self._changed.set())
        request_message = (
            f"Asked for {_count_nodes_text(add)} of shape {shape.name}"
            if add
            else f"Asked to remove {', '.join(remove)}"
        )
        assert self._config_map is not None
        self._recorder.record(self._config_map, "Normal", "ScaleUp" if add else "ScaleDown", request_message)
        for pod in pods[:_EVENTS_MAX]:
            self._recorder.record(pod, "Normal", "TriggeredScaleUp", request_message)

    async def _begin_removal(self, name: str) -> bool:
        """Marks a drained node as REMOVING. Returns False if the Node has changed since the plan."""
        try:
            await self._set_stage(self._planned_nodes[name], REMOVING)
        except (Conflict, NotFound):
            return False
        return True

    def _explain(self, plan: ScalingPlan) -> None:
        """Records Events on why a pod gets no node or a node cannot be removed, if the reason is new."""
        # Each entry is the object, the Event's reason, and its message.
        pod_events: list[tuple[ApiObject, str, str]] = [
            (pod, "NotTriggerScaleUp", f"No node is ordered for the pod: {why}")
            for pod, why in plan.unplaceable
        ]
        node_events: list[tuple[ApiObject, str, str]] = [
            (self._planned_nodes[name], "ScaleDownBlocked", f"The node stays: {why}")
            for name, why in plan.kept.items()
        ]
        previous, self._last_messages = self._last_messages, {}
        if plan.rounds > 1:
            # This plan has not examined every node, so the nodes' earlier messages are remembered.
            uids = (node.metadata.uid for node in self._planned_nodes.values())
            self._last_messages = {uid: previous[uid] for uid in uids if uid in previous}
        for obj, reason, message in (*pod_events[:_EVENTS_MAX], *node_events):
            self._last_messages[obj.metadata.uid] = message
            if previous.get(obj.metadata.uid) != message:
                self._recorder.record(obj, "Normal", reason, message)


def _count_nodes_text(count: int) -> str:
    return "1 node" if count == 1 else f"{count} nodes"
