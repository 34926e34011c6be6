"""A node of the simulation of mirrored volumes: its disk, its kernel, its pod, and its agent.

The agent decides with the product's `steps.py`. It carries out an action with the same commands as the
product's `worker.py`, as a generator that yields before each one. So any fault can happen between two
commands, and the view on which an action was decided may be long out of date.
"""

from collections.abc import Iterator
from dataclasses import dataclass, field, replace
from typing import TYPE_CHECKING

from orchestra.objects.volumes.drbd import HANDOVER
from orchestra.pb.mirrors_v1_pb2 import MirrorReport
from orchestra_agent.features.drbd import steps
from orchestra_agent.features.drbd.status import CONNECTED, STAND_ALONE, Device
from orchestra_agent.features.drbd.steps import Action, CopyLabel, NodeView
from tests.simulation.mirrors.disk import BLOCKS, Copy
from tests.simulation.mirrors.engine import Engine, Network, Refused, Write
from tests.simulation.mirrors.masters import Record, Session

if TYPE_CHECKING:
    from tests.simulation.mirrors.world import World


@dataclass(eq=False)
class Pod:
    """A pod that writes to the volume. It outlives the agent, and only the loss of the volume stops it."""

    # The blocks with an unfinished write.
    busy: set[int] = field(default_factory=set)


class Node:
    """One machine. `agent` is None while its agent is not running."""

    def __init__(self, world: "World", name: str) -> None:
        self.world = world
        self.name = name
        # On disk: the copy with its label, the record of `known_volumes.py`, and the record in the agent's
        # saved catalog. The last two are written in the background, and so may be older than the agent's.
        self.copy = Copy()
        self.label: CopyLabel | None = None
        self.saved: Record | None = None
        self.cached: Record | None = None
        # In the kernel.
        self.engine: Engine | None = None
        self.is_mounted = False
        self.pod: Pod | None = None
        self.agent: Agent | None = Agent(self)

    def stop_agent(self) -> None:
        """Kills the agent, and leaves the kernel as it is."""
        if self.agent is not None and self.agent.session is not None:
            self.agent.session.is_open_at_agent = False
        self.agent = None

    def crash(self) -> None:
        """Cuts the power."""
        self.stop_agent()
        self.remove_device()
        self.is_mounted = False
        self.pod = None

    def wipe(self) -> None:
        """Replaces the disk of a node that is down."""
        self.copy = Copy()
        self.label = None
        self.saved = None
        self.cached = None

    def remove_device(self) -> None:
        """Takes the copy from DRBD."""
        if self.engine is not None:
            self.engine.vanish()
        self.engine = None

    def run_pod(self) -> None:
        """Lets the pod begin a write."""
        pod = self.pod
        engine = self.engine
        block = self.world.rng.randrange(BLOCKS)
        if pod is None or engine is None or block in pod.busy or len(pod.busy) >= 3:
            return
        if self.copy.is_hung and not engine.status().is_synced:
            # The model completes an unreplicated write at once.
            return

        def done(write: Write, is_ok: bool) -> None:
            pod.busy.remove(block)
            if is_ok and self.pod is pod:
                self.world.ledger.acknowledge(engine, write)

        pod.busy.add(block)
        engine.write(Write(block, self.world.ledger.begin_write(engine, block), done))


class Agent:
    """One process of a node's agent. All its attributes are lost when it ends."""

    def __init__(self, node: Node) -> None:
        self._node = node
        self._world = node.world
        self.session: Session | None = None
        # The catalog's object and its `last_known` one.
        self._record = node.cached
        self._known = node.saved
        if self._is_outdated():
            self._record = self._known
        self._is_current = False
        self._action: Iterator[None] | None = self._load()
        self._report: MirrorReport | None = None
        # The last view that needed no action. The functions of `steps.py` are pure, so it needs none again.
        self._idle_view: NodeView | None = None
        self._is_usable = False
        self._is_connecting = False
        self._refusals = 0
        self._verified_link = 0
        self._tested_serial = 0
        self._kept_link = 0
        self._detaches_on_error: bool | None = None

    def talk(self) -> None:
        """Keeps up the session with a leader, and receives records."""
        world = self._world
        name = self._node.name
        session = self.session
        if session is None:
            if world.leaders and world.reaches_masters(name) and world.happens(0.3):
                self.session = world.rng.choice(world.leaders).accept(name)
                self.session.reports.append(self._report)
                self._is_current = False
        elif not session.is_open_at_leader or not world.reaches_masters(name):
            if world.happens(world.detection_rate):
                session.is_open_at_agent = False
                self.session = None
        else:
            while session.records and world.happens(world.delivery_rate(name)):
                self._receive(session, session.records.popleft())
        if self._node.copy.is_hung:
            return
        if world.happens(0.2):
            self._node.saved = self._known
        if world.happens(0.1):
            self._node.cached = self._record

    def _receive(self, session: Session, record: Record | None) -> None:
        is_first = not self._is_current
        self._record = record
        self._is_current = True
        if self._known is not None and (self._is_outdated() or (record is None and is_first)):
            session.reports.append(self._known)
        elif record is not None:
            self._known = record

    def _is_outdated(self) -> bool:
        if self._record is None or self._known is None:
            return False
        return self._known.version > self._record.version

    def work(self) -> None:
        """Runs the next command of the current action, or decides on another one."""
        if self._action is None:
            self._reconcile()
            return
        if self._node.copy.is_hung:
            return
        try:
            next(self._action)
        except StopIteration:
            self._action = None
        except Refused as refusal:
            self._action = None
            self._world.say(f"{self._node.name}: DRBD refuses {refusal}")
            if self._record is not None and not self._is_outdated():
                condition = MirrorReport.BUSY if self._node.engine else MirrorReport.FAILED
                self._send(MirrorReport(serial=self._record.mirror.serial, condition=condition))

    @property
    def is_in_action(self) -> bool:
        """Whether an action has been decided on, and is unfinished."""
        return self._action is not None

    def _reconcile(self) -> None:
        node = self._node
        record = self._record
        if record is None or self._is_outdated():
            self._idle_view = None
            self._send(None)
            if record is None and self._is_current and node.engine and node.pod is None:
                self._action = self._take_down()
            return
        view = self._observe(record)
        if view == self._idle_view:
            self._manage_pod()
            return
        self._idle_view = None
        action = steps.next_action(view)
        if action in (None, Action.MOUNT, Action.UNMOUNT):
            self._publish(view)
            if action is None:
                self._idle_view = view
            elif node.engine is not None and not node.engine.is_suspended:
                node.is_mounted = action is Action.MOUNT
            return
        assert action is not None
        self._world.say(f"{node.name}: {action.name} under {record}, {view.device}")
        self._world.count(action.name)
        self._world.note_progress()
        self._action = self._carry_out(action, view)

    def _observe(self, record: Record) -> NodeView:
        node = self._node
        device = node.engine.status() if node.engine else None
        if self._is_connecting and device and (device.is_connected or device.connection == STAND_ALONE):
            self._is_connecting = False
            self._refusals = 0 if device.is_connected else self._refusals + 1
        if not record.mirror.may_verify:
            self._verified_link = 0
        elif device is not None and device.is_verifying:
            self._verified_link = record.mirror.link
        return NodeView(
            node=node.name,
            mirror=record.mirror,
            primary=record.primary,
            is_current=self._is_current,
            label=node.label,
            device=device,
            is_mounted=node.is_mounted,
            is_in_use=node.pod is not None,
            refusals=self._refusals,
            has_begun_verification=self._verified_link == record.mirror.link,
            detaches_on_error=self._detaches_on_error,
            tested_serial=self._tested_serial,
            kept_link=self._kept_link,
        )

    def _publish(self, view: NodeView) -> None:
        device = view.device or Device()
        mirror = view.mirror
        is_serving = view.node == view.primary and view.is_mounted and mirror.is_formatted
        self._is_usable = is_serving and mirror.state != HANDOVER and not device.is_suspended
        report = MirrorReport(
            serial=mirror.serial,
            condition=steps.condition(view),
            used_link=view.label.used_link if view.label else 0,
            is_consistent=device.is_consistent,
            is_mounted=view.is_mounted,
            port=7100,
        )
        if not device.is_connected:
            report.disconnected_ms = 0
        if device.is_resyncing:
            report.synced_percent = 0
        if view.has_begun_verification and device.connection == CONNECTED:
            report.differing_bytes = device.out_of_sync_bytes
        if self._node.engine is not None:
            self._world.ledger.note_reaction(self._node.engine, device)
        self._send(report)

    def _send(self, report: MirrorReport | None) -> None:
        if report != self._report and self.session is not None:
            self.session.reports.append(report)
        self._report = report

    def _manage_pod(self) -> None:
        """Starts a pod whenever the agent allows it, except while the volume is being moved away."""
        node = self._node
        if self._world.move_target not in ("", node.name) and self._world.store.record.mirror.is_in_sync:
            if node.pod is not None and not node.pod.busy:
                node.pod = None
        elif node.pod is None and self._is_usable:
            node.pod = Pod()

    def _load(self) -> Iterator[None]:
        engine = self._node.engine
        if engine is not None and steps.is_half_configured(engine.status()):
            yield from self._take_down()

    def _carry_out(self, action: Action, view: NodeView) -> Iterator[None]:
        node = self._node
        node.saved = self._known
        yield
        if action in (Action.CREATE, Action.DISCARD):
            self._world.ledger.note_deletion(node)
            node.copy = Copy()
            node.label = None
            if action is Action.CREATE:
                yield
                node.label = CopyLabel(created_link=view.mirror.link)
                self._refusals = 0
        elif action is Action.ATTACH:
            node.engine = Engine(node.name, node.copy, self._world.environment)
            self._detaches_on_error = False
        elif action is Action.KEEP_DIFFERENCES:
            self._kept_link = view.mirror.compared_link
        elif action is Action.TEST_DISK:
            self._tested_serial = view.mirror.serial
        elif action is Action.TAKE_DOWN:
            yield from self._take_down()
        else:
            assert node.engine is not None
            yield from self._command(node.engine, action, view)

    def _command(self, engine: Engine, action: Action, view: NodeView) -> Iterator[None]:
        if action is Action.CONNECT:
            yield from self._connect(engine, view)
        elif action is Action.DISCONNECT:
            self._is_connecting = False
            engine.disconnect()
        elif action in (Action.PROMOTE, Action.PROMOTE_ALONE):
            if action is Action.PROMOTE_ALONE:
                engine.set_options(blocks_without_peer=False)
                yield
            engine.promote()
            self._world.ledger.note_promotion(engine)
        elif action in (Action.DETACH_ON_ERROR, Action.MARK_ON_ERROR):
            engine.set_options(detaches_on_error=action is Action.DETACH_ON_ERROR)
            self._detaches_on_error = engine.detaches_on_error
        elif action is Action.VERIFY:
            engine.verify()
            self._verified_link = view.mirror.link
        else:
            commands = {
                Action.INITIALIZE: engine.initialize,
                Action.DEMOTE: engine.demote,
                Action.SUSPEND: engine.suspend,
                Action.RESUME: engine.resume,
            }
            commands[action]()

    def _connect(self, engine: Engine, view: NodeView) -> Iterator[None]:
        node = self._node
        endpoints = dict(view.mirror.endpoints)
        own = endpoints.pop(node.name)
        (other,) = endpoints.values()
        assert node.label is not None
        node.label = replace(node.label, used_link=view.mirror.link)
        yield
        engine.set_options(blocks_without_peer=True)
        yield
        engine.connect(Network(own, other, f"link {view.mirror.link}", node.name != view.primary))
        self._is_connecting = True

    def _take_down(self) -> Iterator[None]:
        node = self._node
        engine = node.engine
        assert engine is not None
        self._is_usable = False
        self._is_connecting = False
        engine.disconnect()
        yield
        if engine.is_primary:
            engine.suspend()
            yield
            engine.detach()
            yield
            node.pod = None
            yield
            engine.resume()
            yield
            node.is_mounted = False
            engine.demote()
            yield
        node.remove_device()
