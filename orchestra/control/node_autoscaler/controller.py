"""Carries out the plan for nodes: writes orders and cordons, evicts pods, and calls the owner's program."""

import asyncio
import contextlib
from collections.abc import Awaitable, Callable, Mapping, Sequence
from dataclasses import replace
from functools import partial
from typing import TYPE_CHECKING, Any, Final

from orchestra.aio.backoff import Backoff
from orchestra.aio.time_slicing import iterate_time_sliced
from orchestra.base.errors import ApiError, Conflict, NotFound, TooManyRequests
from orchestra.base.log import get_logger
from orchestra.base.records import dataclass
from orchestra.base.units import NS_PER_SECOND
from orchestra.control.controllers.framework.contract import ControllerContext, key_of
from orchestra.control.controllers.framework.writes import delete_options, unless_gone
from orchestra.control.node_autoscaler import state
from orchestra.control.node_autoscaler.model import Cluster, Plan
from orchestra.control.node_autoscaler.plan import fill_plan
from orchestra.control.node_autoscaler.shapes import SHAPE_LABEL, Shape, shape_name
from orchestra.control.node_autoscaler.state import DRAINING, REMOVED, REMOVING, Record, set_stage, stage_of
from orchestra.control.scheduling.volume_constraints import PodClaims
from orchestra.objects import kinds
from orchestra.objects.copying import copy_of
from orchestra.objects.kinds import CONFIG_MAP, NODE, POD, ApiObject, name_of
from orchestra.pb import core, meta
from orchestra.store.events import EventType
from orchestra.store.informer import BY_NODE
from orchestra.store.objects.authors import controller_author, writing_as
from orchestra.store.objects.verbs.evicting import BY_API
from orchestra.store.storage_capacity import CapacityTracker
from orchestra.store.volume_caches import VolumeCaches

if TYPE_CHECKING:
    from orchestra.objects.kinds.families import ScalableObject

log = get_logger("demand")

_CAUSE: Final = replace(BY_API, message="the node is not needed")
_OWNERS: "Final[tuple[kinds.Kind[ScalableObject], ...]]" = (
    kinds.REPLICA_SET,
    kinds.REPLICATION_CONTROLLER,
    kinds.STATEFUL_SET,
)
_FOLLOWED: Final = (NODE, POD, kinds.DAEMON_SET, kinds.POD_DISRUPTION_BUDGET, kinds.PERSISTENT_VOLUME)
# Changes gather for this long, so that pods which are created together make one order.
_GATHER_SECONDS: Final = 1.0
# While a time runs, a plan is made this often.
_POLL_SECONDS: Final = 2.0
# Planning leaves the event loop to others after this time, and pauses for so many times its duration.
_SLICE_NS: Final = 2_000_000
_PAUSE_FACTOR: Final = 10
# One round tells at most this many pods or nodes of one thing.
_EVENTS_MAX: Final = 100


@dataclass(frozen=True, slots=True)
class Provider:
    """The owner's program with its shapes and times. `run` takes a request, and returns what went wrong."""

    run: Callable[[Mapping[str, Any]], Awaitable[str]]
    shapes: Sequence[Shape]
    idle_seconds: float
    timeout_seconds: float


@dataclass(frozen=True, slots=True)
class _Run:
    """One run of the program, until its outcome is in the store."""

    shape: Shape
    add: int
    remove: Sequence[str]
    task: "asyncio.Future[str]"


class NodeKeeper:
    """The leader's actor for nodes by demand. It plans after changes, and otherwise mostly sleeps."""

    def __init__(
        self,
        context: ControllerContext,
        space: CapacityTracker,
        provider: Provider,
        is_master: Callable[[core.Node], bool],
    ) -> None:
        self._objects = context.objects
        self._clock = context.clock
        self._of = context.informers.of
        self._recorder = context.recorder("node-demand")
        self._provider = provider
        self._is_master = is_master
        self._claims = partial(PodClaims, VolumeCaches(context.informers), space=space)
        self._informers = context.informers
        self._changed = asyncio.Event()
        self._run: _Run | None = None
        self._book: core.ConfigMap | None = None
        self._unneeded_since_ns: dict[str, int] = {}
        # The last reason that each pod and node was told, by uid, so that it is not written again.
        self._told: dict[str, str] = {}
        # The uids of the nodes that have had the event about their shape's restricted labels.
        self._unlabeled: set[str] = set()
        self._turn = self._rounds_left = 0
        # When the last plan was made, and the nodes as it saw them.
        self._planned_at = 0
        self._planned: dict[str, core.Node] = {}

    async def run(self) -> None:
        """Works until it is cancelled, and then ends a program that runs."""
        await self._informers.wait_synced()
        self._changed.set()
        subscriptions = [
            self._of(kind).subscribe(lambda old, new: self._changed.set(), replays=False)
            for kind in _FOLLOWED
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
                    write = log.debug if isinstance(error, Conflict | NotFound) else log.warning
                    write("a step for nodes by demand has failed, retrying", why=error)
                    await asyncio.sleep(backoff.next_ms() / 1000)
                    continue
                backoff.reset()
                with contextlib.suppress(TimeoutError):
                    async with asyncio.timeout(_POLL_SECONDS if is_busy else None):
                        await self._changed.wait()
        finally:
            for unsubscribe in subscriptions:
                unsubscribe()
            if (run := self._run) is not None:
                self._run = None
                run.task.cancel()
                await asyncio.wait([run.task])

    async def _round(self, *, has_changed: bool) -> bool:
        """Takes the next steps. Returns whether another round is due even if nothing changes."""
        await self._catch_up()
        await self._end_run()
        await self._dress_nodes()
        await self._catch_up()
        for shape in self._provider.shapes:
            await self._settle(shape)
        plan, busy_ns = await self._plan()
        now_ns = self._clock.monotonic_ns()
        self._unneeded_since_ns = {name: self._unneeded_since_ns.get(name, now_ns) for name in plan.unneeded}
        self._turn += 1
        self._rounds_left = plan.rounds - 1 if has_changed else max(0, self._rounds_left - 1)
        await self._carry_out(plan)
        self._explain(plan)
        await asyncio.sleep(_PAUSE_FACTOR * busy_ns / NS_PER_SECOND)
        found = map(self._record, self._provider.shapes)
        # A back-off that has ended since the plan began needs one more round.
        waits = any(each.coming or each.is_resting(self._planned_at) for each in found)
        leaves = any(stage_of(node)[0] for node in self._of(NODE).list())
        return bool(waits or leaves or plan.unneeded or self._rounds_left)

    async def _catch_up(self) -> None:
        """Waits until the caches show every write, also one whose outcome is unknown."""
        await self._objects.check_guards()
        for kind in (CONFIG_MAP, *_FOLLOWED):
            await self._of(kind).wait_revision(self._objects.store.revision)
        self._book = self._of(CONFIG_MAP).get(state.NAMESPACE, state.NAME)

    def _now(self) -> int:
        return self._clock.wall_ns() // NS_PER_SECOND

    def _nodes_of(self, shape: Shape) -> list[core.Node]:
        return [node for node in self._of(NODE).list() if shape_name(node) == shape.name]

    def _record(self, shape: Shape) -> Record:
        return state.record_from(self._book.data.get(shape.name, "") if self._book is not None else "")

    async def _write(self, shape: Shape, record: Record) -> None:
        if self._book is None:
            its = meta.ObjectMeta(namespace=state.NAMESPACE, name=state.NAME)
            self._book = await self._objects.create(
                core.ConfigMap(metadata=its, data={shape.name: record.text()})
            )
        elif self._book.data.get(shape.name) != record.text():
            changed = copy_of(self._book)
            changed.data[shape.name] = record.text()
            self._book = await self._objects.update(changed)

    async def _fail(self, shape: Shape, lost: int, problem: str) -> None:
        record = self._record(shape).failed(lost, problem, self._now())
        await self._write(shape, record)
        assert self._book is not None
        self._recorder.record(self._book, "Warning", "ProviderFailed", f"Shape {shape.name}: {problem}")

    async def _dress_nodes(self) -> None:
        shapes = {shape.name: shape for shape in self._provider.shapes if shape.labels or shape.taints}
        unlabeled = set()
        async for node in iterate_time_sliced(self._of(NODE).list() if shapes else ()):
            shape = shapes.get(shape_name(node))
            if shape is None:
                continue
            if missing := shape.missing_restricted_labels(node):
                unlabeled.add(node.metadata.uid)
                self._report_unlabeled(node, missing)
            changed = copy_of(node)
            if shape.dress(changed):
                try:
                    await self._objects.update(changed)
                except ApiError as error:
                    if not error.is_from_review:
                        raise
                    # A webhook that refuses one node must not hold up the orders for all others.
                    log.warning("a node does not get the labels and taints of its shape", why=error)
        self._unlabeled = unlabeled

    def _report_unlabeled(self, node: core.Node, labels: Mapping[str, str]) -> None:
        if node.metadata.uid in self._unlabeled:
            return
        self._unlabeled.add(node.metadata.uid)
        pairs = " ".join(f"{key}={value}" for key, value in sorted(labels.items()))
        command = f"orchestra label node {node.metadata.name} {pairs}"
        message = f"A shape gives a node no restricted labels: have the provider run `{command}`"
        self._recorder.record(node, "Warning", "LabelsIgnored", message)

    async def _settle(self, shape: Shape) -> None:
        """Takes the nodes that have arrived off a shape's order, and gives up those that are late."""
        before = self._record(shape)
        if not before.coming:
            return
        record = before.with_arrivals(self._nodes_of(shape))
        await self._write(shape, record)
        seconds = self._provider.timeout_seconds
        # A deadline that is further away than any order's comes from a clock that was wrong.
        is_late = not 0 <= record.deadline - self._now() <= 2 * seconds + 1
        if record.coming and is_late and (self._run is None or self._run.shape is not shape):
            await self._fail(
                shape, record.coming, f"{_nodes(record.coming)} did not join within {seconds:g}s"
            )

    async def _end_run(self) -> None:
        run = self._run
        if run is None or not run.task.done():
            return
        problem = run.task.result()
        for name in run.remove:
            node = self._of(NODE).get("", name)
            if node is not None and stage_of(node)[0] == REMOVING:
                await self._set_stage(node, DRAINING if problem else REMOVED)
                if problem:
                    self._recorder.record(node, "Warning", "ScaleDownFailed", f"The node stays: {problem}")
        # A second try after a write with an unknown outcome could take the run's nodes off the order twice.
        self._run = None
        if problem:
            await self._fail(run.shape, run.add, problem)
        elif run.remove:
            await self._write(run.shape, replace(self._record(run.shape), failures=0, problem="", retry=0))

    async def _plan(self) -> tuple[Plan, int]:
        """Returns a plan, and the nanoseconds that it took."""
        of = self._of
        provider = self._provider
        plan = Plan()
        self._planned_at, nodes = self._now(), of(NODE).list()
        removable = {shape.name for shape in provider.shapes if shape.removable}
        if not (
            of(POD).count_by_index(BY_NODE, "")
            or any(shape.least > len(self._nodes_of(shape)) for shape in provider.shapes)
            or any(shape_name(node) in removable or stage_of(node)[0] for node in nodes)
        ):
            return plan, 0
        began_ns = paused_ns = self._clock.monotonic_ns()
        due_ns = began_ns - provider.idle_seconds * NS_PER_SECOND
        cluster = Cluster(
            self._planned_at,
            provider.shapes,
            nodes,
            of(POD).iterate_sync(),
            provider.timeout_seconds,
            {shape.name: self._record(shape) for shape in provider.shapes},
            self._unneeded_since_ns.keys(),
            {name for name, since_ns in self._unneeded_since_ns.items() if since_ns <= due_ns},
            self._turn,
            self._is_master,
            of(kinds.DAEMON_SET).list(),
            {each.metadata.uid: each for kind in _OWNERS for each in of(kind).list()},
            of(kinds.POD_DISRUPTION_BUDGET).list(),
            of(kinds.PERSISTENT_VOLUME).list(),
            of(kinds.NAMESPACE).list(),
            of(kinds.NETWORK_POLICY).list(),
            self._claims,
        )
        busy_ns = 0
        for _ in fill_plan(cluster, plan):
            if (slice_ns := self._clock.monotonic_ns() - paused_ns) > _SLICE_NS:
                await asyncio.sleep(0)
                busy_ns = busy_ns + slice_ns
                paused_ns = self._clock.monotonic_ns()
        self._planned = {name_of(node): node for node in nodes}
        return plan, busy_ns

    async def _set_stage(self, node: core.Node, stage: str) -> None:
        """Writes a node's stage, unless the node has changed since it was read. Raises: Conflict."""
        changed = copy_of(node)
        set_stage(changed, stage, self._now())
        await self._objects.update(changed)

    async def _carry_out(self, plan: Plan) -> None:
        for name, (stage, why) in plan.stages.items():
            await self._set_stage(node := self._planned[name], stage)
            if not stage:
                self._recorder.record(node, "Normal", "ScaleDownCancelled", f"The node stays: {why}")
            else:
                kind: EventType = "Warning" if stage_of(node)[0] else "Normal"
                self._recorder.record(node, kind, "ScaleDown", f"The node is drained for removal: {why}")
        for name in plan.gone:
            options = delete_options(self._planned[name], unchanged=True)
            await unless_gone(self._objects.delete(NODE, "", name, options))
        for pod in plan.evict:
            try:
                await unless_gone(self._objects.evict(*key_of(pod), delete_options(pod), _CAUSE))
            except ApiError as error:
                # Mostly a budget refuses. The drain is given up when its time is over.
                write = log.debug if isinstance(error, TooManyRequests) else log.info
                write("an eviction was refused", pod=name_of(pod), why=error)
        for shape in self._provider.shapes:
            if self._run is None and plan.add.get(shape.name):
                await self._start(shape, plan.add[shape.name], [], plan.helped.get(shape.name, []))
        for shape in self._provider.shapes:
            if self._run is None and plan.drained.get(shape.name):
                await self._start(shape, 0, plan.drained[shape.name], [])

    async def _start(self, shape: Shape, add: int, remove: Sequence[str], pods: Sequence[core.Pod]) -> None:
        """Starts the program, once the store says so: the next leader must not ask for the same again."""
        nodes = self._nodes_of(shape)
        record = self._record(shape)
        if add:
            record = record.ordered(add, nodes, self._now() + int(self._provider.timeout_seconds))
        await self._write(shape, record)
        remove = [name for name in remove if await self._begin_removal(name)]
        if not add and not remove:
            return
        unseen = max(0, record.coming - len(record.newcomers(nodes)))
        leaving = {name_of(node) for node in nodes if stage_of(node)[0] in (REMOVING, REMOVED)}.union(remove)
        request = {
            "version": 1,
            "shape": shape.name,
            "add": add,
            "remove": list(remove),
            "wanted": len(nodes) + unseen - len(leaving),
            "nodes": sorted(map(name_of, nodes)),
            "resources": dict(shape.resources),
            "labels": {**shape.labels, SHAPE_LABEL: shape.name},
            "taints": [{"key": key, "value": value, "effect": effect} for key, value, effect in shape.taints],
        }
        self._run = _Run(shape, add, remove, asyncio.ensure_future(self._provider.run(request)))
        self._run.task.add_done_callback(lambda _: self._changed.set())
        said = (
            f"Asked for {_nodes(add)} of shape {shape.name}"
            if add
            else f"Asked to remove {', '.join(remove)}"
        )
        assert self._book is not None
        self._recorder.record(self._book, "Normal", "ScaleUp" if add else "ScaleDown", said)
        for pod in pods[:_EVENTS_MAX]:
            self._recorder.record(pod, "Normal", "TriggeredScaleUp", said)

    async def _begin_removal(self, name: str) -> bool:
        """Marks a drained node, and returns False if it has changed since the plan, as by an uncordon."""
        try:
            await self._set_stage(self._planned[name], REMOVING)
        except (Conflict, NotFound):
            return False
        return True

    def _explain(self, plan: Plan) -> None:
        """Tells pods why they get no node, and nodes why they stay, whenever the reason is a new one."""
        reasons: list[tuple[ApiObject, str, str]] = [
            (pod, "NotTriggerScaleUp", f"No node is ordered for the pod: {why}") for pod, why in plan.unhelped
        ]
        kept: list[tuple[ApiObject, str, str]] = [
            (self._planned[name], "ScaleDownBlocked", f"The node stays: {why}")
            for name, why in plan.kept.items()
        ]
        told, self._told = self._told, {}
        if plan.rounds > 1:
            # This plan has not looked at every node.
            self._told = {
                uid: told[uid] for node in self._planned.values() if (uid := node.metadata.uid) in told
            }
        for obj, reason, message in (*reasons[:_EVENTS_MAX], *kept):
            self._told[obj.metadata.uid] = message
            if told.get(obj.metadata.uid) != message:
                self._recorder.record(obj, "Normal", reason, message)


def _nodes(count: int) -> str:
    return f"{count} node{'s' * (count != 1)}"
