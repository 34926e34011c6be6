"""Keeps a node's proxy equal to its routes, its Services and the ports that it can have.

A proxy that an earlier agent has started is newer than what that agent has stored. So it stays as it is until
a master has sent the node's orders.
"""

import asyncio
import contextlib
from collections.abc import Callable
from typing import TYPE_CHECKING, Final

from orchestra.base.log import get_logger
from orchestra.base.system.haproxy import HAProxyProgram as Program
from orchestra.base.system.haproxy import NoHAProxy, find_haproxy
from orchestra.objects.pods.isolation import NAMESPACES
from orchestra.objects.pods.static_pods import PROXY, RELAY
from orchestra.pb import agent_v1_pb2 as wire
from orchestra.pb import core
from orchestra.pb import routes_v1_pb2 as routes
from orchestra_agent.masters.session.outbox import Outbox
from orchestra_agent.network.ingress import manifest, relay, reports
from orchestra_agent.network.ingress.acknowledgements import Progress
from orchestra_agent.network.ingress.confinement import setting_of
from orchestra_agent.network.ingress.contract import LocalPods, NodeContext, SaveRoutes
from orchestra_agent.network.ingress.endpoints import Endpoints, Standpoint, waking
from orchestra_agent.network.ingress.haproxy.desired import Counters, Wanted
from orchestra_agent.network.ingress.haproxy.proxy import HAProxy, ProxyError
from orchestra_agent.network.ingress.listening import Listening, listeners
from orchestra_agent.network.ingress.pod import ProxyPod
from orchestra_agent.network.ingress.ports import Choice
from orchestra_agent.network.ingress.route_pieces import Pieces
from orchestra_agent.network.kernel import netns
from orchestra_agent.network.node_network import NodeNetwork
from orchestra_agent.network.scale_to_zero.loader import ScaleToZeroLoader
from orchestra_agent.network.services.catalog import ServiceKey
from orchestra_agent.pod_model.lifecycle.instructions import RecordEvent

if TYPE_CHECKING:
    from orchestra_agent.network.ingress.sleeping import SleepingRoutes

log = get_logger("agent.proxy")

# The longest pause between two steps, and the shortest while a pod starts.
_TICK_S = 1.0
_HASTE_S = 0.004
# A failure is reported when it has lasted this long. A proxy that has died is back much sooner.
_PATIENCE_S: Final = 5.0


class ProxyKeeper:
    """The proxy of one node. Give `run` to a supervisor."""

    def __init__(
        self,
        context: NodeContext,
        registry: LocalPods,
        network: NodeNetwork,
        save_routes: SaveRoutes,
        outbox: Outbox,
        sleep: ScaleToZeroLoader,
        start_pod: Callable[[core.Pod], None],
        record: Callable[[None, RecordEvent], None],
    ) -> None:
        self.pieces = Pieces()
        self._context = context
        self._registry = registry
        self._network = network
        self._save_routes = save_routes
        self._outbox = outbox
        self._sleep = sleep
        self._sleeping: SleepingRoutes | None = None
        self._record = record
        self._node = context.settings.name
        self._now = asyncio.get_running_loop().time
        self._folder = context.settings.data_dir.absolute() / "proxy"
        self._proxy = ProxyPod(PROXY, self._folder / "state", HAProxy, context, registry, start_pod)
        self._relay = ProxyPod(RELAY, self._folder / "relay", relay.Relay, context, registry, start_pod)
        self._listening = Listening(context.settings, self._folder / "ports", network.firewall, self._say)
        self._program: Program | None = None
        self._endpoints = Endpoints(network.catalog)
        self._progress = Progress()
        self._here = Standpoint("", "")
        self._wanted, self._wanted_from = Wanted(), (-1, Choice(), self._here)
        self._report: routes.ProxyReport | None = None
        # Whether the pieces and the Services are at least as new as what a running proxy has.
        self._is_current = False
        self._failing_since: float | None = None
        # The uid of a pod whose last start has failed here. Its next one waits a moment.
        self._unprepared = ""
        self._found_at = self._hastened_at = self._now()
        self._working = asyncio.Lock()
        self._wake = asyncio.Event()
        network.catalog.subscribe(self._service_changed)

    def handle(self, orders: wire.Orders, settling: asyncio.Task[None] | None) -> asyncio.Task[None] | None:
        """Carries out the orders about routes. The result waits for `settling` and for the proxy."""
        if not self.pieces:
            self._hastened_at = self._now()
        if self.pieces.handle(orders):
            self._save_routes(self.pieces.dump if self.pieces else None)
            self._changed()
        if self.pieces.is_listing:
            # While a new leader makes its routes, pods that stop still wait for the proxy.
            return self._progress.after(settling) if self.pieces.is_synced and self._is_current else settling
        if not self._is_current:
            self._is_current = True
            self._changed()
        return self._progress.after(settling)

    def _service_changed(self, key: ServiceKey) -> None:
        if self._endpoints.forget(key):
            self._changed()

    def _changed(self) -> None:
        self._progress.asked += 1
        self._wake.set()

    # -- steps -------------------------------------------------------------------------------------

    async def run(self) -> None:
        """Takes a step after each change, and once a second while there are routes, until it is cancelled."""
        with contextlib.closing(self._listening), contextlib.ExitStack() as ending:
            ending.callback(self._stop_holding)
            while True:
                async with self._working:
                    self._wake.clear()
                    asked = self._progress.asked
                    pause = _TICK_S
                    if await self._step():
                        self._progress.reach(asked)
                    else:
                        pause = min(max((self._now() - self._hastened_at) / 10, _HASTE_S), _TICK_S)
                with contextlib.suppress(TimeoutError):
                    async with asyncio.timeout(pause if self.pieces else None):
                        await self._wake.wait()

    async def _step(self) -> bool:
        """Returns whether all is done that can be done."""
        if not self.pieces:
            if self._is_current:
                await self._stop()
            return True
        try:
            return await self._serve(self._program or await self._find_program())
        except NoHAProxy as error:
            self._failing_since = None
            self._tell(routes.ProxyReport(problem=str(error)))
            return True
        except (ProxyError, OSError) as error:
            self._hastened_at = min(self._hastened_at, self._now() - _TICK_S)
            if self._fail(f"HAProxy does not take changes: {error}"):
                # The program that a pod was made for may be gone.
                self._program = None
                for pod in (each for each in self._pods if each.is_outdated):
                    await pod.stop()
            return False

    @property
    def _pods(self) -> tuple[ProxyPod, ...]:
        """The pods that the node needs. The last one listens on the machine's ports."""
        is_apart = netns.pod_network.is_rootless and self._network.pods.layout is not None
        return (self._proxy, self._relay) if is_apart else (self._proxy,)

    async def _serve(self, program: Program) -> bool:
        pods = self._pods
        setting = self._setting(program)
        if self._relay not in pods:
            await self._relay.stop(at_once=True)
        ready = [pod for pod in pods if await pod.keep(program, setting)]
        if ready and (self._is_current or self._listening.is_elsewhere(self._context.node.address)):
            choice = await self._choose(is_bound=True) if pods[-1] in ready else self._listening.choice
            for pod in ready:
                await self._apply(pod, self._want(pod, choice))
            self._listening.confirm(choice)
        if down := [pod for pod in pods if pod not in ready]:
            self._fail(down[0].why_down())
            return False
        self._failing_since = None
        if self._is_current:
            self._tell(reports.report_of(self._listening.choice, self._proxy.refused))
        return True

    async def _apply(self, pod: ProxyPod, wanted: Wanted) -> None:
        holder = self._sleeping.holder if self._sleeping is not None and pod is self._proxy else None
        if holder is not None:
            await holder.listen(wanted)
        if gone := await pod.apply(wanted):
            self._progress.hold(pod.wait_for_answers(gone))
        if holder is not None:
            holder.release()

    async def prepare(self, manifest_: core.Pod) -> None:
        """Writes the configuration with which a pod's container is about to start. Raises: OSError."""
        if self._unprepared == manifest_.metadata.uid:
            await asyncio.sleep(_TICK_S)
        async with self._working:
            try:
                await self._prepare(self._proxy if self._proxy.is_own(manifest_) else self._relay)
            except (NoHAProxy, ProxyError, OSError) as error:
                self._unprepared = manifest_.metadata.uid
                raise OSError(str(error)) from None
            self._unprepared, self._hastened_at = "", self._now()
            self._wake.set()

    async def _prepare(self, pod: ProxyPod) -> None:
        if not self.pieces:
            raise OSError("the node has no routes")
        self._is_current = True
        program = self._program
        if program is None or self._now() > self._found_at + _TICK_S:
            program = await self._find_program()
        setting = self._setting(program)
        pod.use(program, setting)
        if pod.is_outdated:
            await pod.stop(at_once=True)
            self._hastened_at = self._now()
            self._wake.set()
            raise OSError("a pod with a newer manifest takes its place")
        choice = self._listening.choice
        if pod is self._pods[-1] or not choice.listening:
            choice = await self._choose(is_bound=False)
        await pod.prepare(program, self._want(pod, choice))
        self._listening.confirm(choice)

    async def _stop(self) -> None:
        await self._relay.stop()
        await self._proxy.stop()
        self._listening.end()
        self._stop_holding()
        self._endpoints.of((), self._here)
        self._wanted = Wanted()
        self._program = None
        self._failing_since = None
        self._tell(routes.ProxyReport())

    def _stop_holding(self) -> None:
        if self._sleeping is not None:
            self._sleeping.close()
            self._wanted_from = (-1, Choice(), self._here)

    # -- what is wanted ----------------------------------------------------------------------------

    async def _find_program(self) -> Program:
        """Returns the machine's HAProxy, or else that of a pod that runs. Raises: NoHAProxy."""
        try:
            self._program = await asyncio.to_thread(find_haproxy)
        except NoHAProxy:
            self._program = self._proxy.program
            if self._program is None:
                await self._relay.stop(at_once=True)
                await self._proxy.stop(at_once=True)
                raise
        self._found_at = self._now()
        return self._program

    def _setting(self, program: Program) -> manifest.Setting:
        is_isolated = self._context.runtime.isolation == NAMESPACES
        return setting_of(self._node, program, self._folder, is_isolated, has_relay=self._relay in self._pods)

    async def _choose(self, *, is_bound: bool) -> Choice:
        fronts = self.pieces.fronts.values()
        address = self._context.node.address
        return await self._listening.choose(fronts, address, self._registry.pods(), is_bound=is_bound)

    def _want(self, pod: ProxyPod, choice: Choice) -> Wanted:
        network = self._network
        pieces = self.pieces
        layout = self._network.pods.layout
        nodes = () if layout else tuple(network.topology.nodes.values())
        avoided = frozenset(network.pods.rules.unreachable_nodes)
        if (
            here := Standpoint(
                self._node, self._context.node.address, layout, avoided, nodes, network.pods.domain
            )
        ) != self._here:
            self._here = here
        if (given := (self._progress.asked, choice, self._here)) != self._wanted_from:
            families = layout.families if layout and not netns.pod_network.is_rootless else ()
            self._wanted_from = given
            self._wanted = Wanted(
                listeners(pieces.fronts, choice),
                dict(pieces.hosts),
                dict(pieces.certificates),
                self._endpoints.of(pieces.backends, self._here),
                tuple(str(family.proxy_address) for family in families),
            )
            self._add_sleepers()
        if pod is self._relay:
            return Wanted(self._wanted.listeners)
        return self._wanted if pod is self._pods[-1] else relay.behind(self._wanted)

    def _add_sleepers(self) -> None:
        """Adds to what is wanted that requests for sleeping Services are held."""
        catalog = self._network.catalog
        ports = waking(catalog, self.pieces.backends, self._here.domain) if self._sleep.is_on else {}
        if ports and self._sleeping is None:
            from orchestra_agent.network.ingress.sleeping import SleepingRoutes

            sleepers = self._sleep.waker
            folder = self._proxy.folder
            self._sleeping = SleepingRoutes(sleepers, catalog, folder, self._counters, self._changed)
        if self._sleeping is not None:
            self._wanted = self._sleeping.want(self._wanted, ports)

    async def _counters(self) -> Counters | None:
        # The leader may have just withdrawn endpoints, and asks whether a request has slipped in before.
        if (following := self._progress.after(None)) is not None:
            await asyncio.wait([following])
        return await self._proxy.counters()

    # -- what others are told ----------------------------------------------------------------------

    def _fail(self, why: str) -> bool:
        """Reports a failure if failures have lasted for some time, and returns whether they have."""
        self._failing_since = self._failing_since or self._now()
        if is_lasting := self._now() > self._failing_since + _PATIENCE_S:
            self._tell(routes.ProxyReport(problem=why))
        return is_lasting

    def _tell(self, report: routes.ProxyReport) -> None:
        before, self._report = self._report, report
        if report != before:
            self._outbox.report_proxy(report.SerializeToString())
            if self.pieces and report.problem != (before.problem if before else ""):
                self._say(reports.problem_event(self._node, report.problem))

    def _say(self, event: RecordEvent) -> None:
        (log.warning if event.type == "Warning" else log.info)(event.message)
        self._record(None, event)
