"""Takes each node away in turn, and measures what that does to the applications. Units: seconds."""

import asyncio
from collections.abc import Callable, Sequence
from contextlib import suppress
from functools import partial
from typing import Final, NamedTuple

from orchestra.base.errors import OrchestraError, PreconditionFailed, UsageError
from orchestra.client import Client
from orchestra.features.chaos.engine import health, turns
from orchestra.features.chaos.engine.health import ClusterState
from orchestra.features.chaos.engine.injector import InjectedFault, Injector, PlannedFault
from orchestra.features.chaos.engine.probe_plans import (
    commonest_error,
    describe_target,
    is_answering,
    plan_probes,
)
from orchestra.features.chaos.engine.prober import Prober
from orchestra.features.chaos.engine.survey import (
    PATIENCE_SECONDS,
    POLL_SECONDS,
    now,
    patiently,
    poll_state,
    read_state,
)
from orchestra.features.chaos.engine.turns import Downtime, PodOutages, RehearsalResult, Settings, Turn
from orchestra.features.chaos.engine.weaknesses import weaknesses_of
from orchestra.objects.probe_traffic import Traffic
from orchestra.pb.faults_v1_pb2 import FaultSpec

# How long to wait for applications that are still starting.
_STARTING_SECONDS: Final = 30.0
# The temporary replicas of a flapping node stay for a minute, and would hide a weakness meanwhile.
_TEMPORARY_REPLICA_SECONDS: Final = 75.0


class NodePlan(NamedTuple):
    """The fault that takes a node away, or why there is none."""

    node: str
    fault: PlannedFault | None
    skipped: str = ""


class Rehearsal:
    """`log` gets a line for each event. The methods raise OrchestraError."""

    def __init__(
        self, client: Client, injector: Injector, settings: Settings, log: Callable[[str], None]
    ) -> None:
        self._client = client
        self._injector = injector
        self._settings = settings
        self._log = log

    async def plan(self) -> list[NodePlan]:
        """Returns what would happen to each node. It injects nothing."""
        namespace = self._settings.namespace
        state = await read_state(self._client, namespace)
        known = sorted(node.metadata.name for node in state.inventory.nodes)
        for name in self._settings.nodes:
            if name not in known:
                raise UsageError(f'there is no node "{name}": `orchestra get nodes` lists them')
        if not state.applications:
            where = f"the namespace {namespace}: choose another with -n, or all with -A"
            raise OrchestraError(f"no application runs in {where if namespace else 'the cluster'}")
        if len(state.inventory.ready_nodes) < 2:
            raise OrchestraError(
                "a rehearsal needs two ready nodes: nothing survives the loss of the only one"
            )
        plans = [await self._plan_node(name, state) for name in dict.fromkeys(self._settings.nodes or known)]
        if all(each.fault is None for each in plans):
            reasons = "; ".join(f"{each.node}: {each.skipped}" for each in plans[:5])
            raise OrchestraError(f"no node can be taken away: {reasons}")
        return plans

    async def _plan_node(self, node: str, state: ClusterState) -> NodePlan:
        ready_nodes = state.inventory.ready_nodes
        if node not in ready_nodes:
            return NodePlan(node, None, "it is not ready")
        if len(ready_nodes) < 2:
            return NodePlan(node, None, "it is the only ready node")
        spec = FaultSpec(kind=FaultSpec.POWER_OFF, node=node)
        seconds = self._settings.away_max
        # If the masters' quorum is the only obstacle, the second attempt succeeds.
        with suppress(PreconditionFailed):
            return NodePlan(node, await self._injector.plan(spec, seconds))
        try:
            return NodePlan(node, await self._injector.plan(spec, seconds, spare_master=True))
        except PreconditionFailed as refusal:
            return NodePlan(node, None, refusal.message)

    async def run(self, plans: Sequence[NodePlan]) -> RehearsalResult:
        """Takes away the nodes that `plan` has returned."""
        first = await self._wait_out(health.starting, _STARTING_SECONDS)
        if not first.running_applications:
            raise OrchestraError(
                "nothing was injected, because no application has a ready pod: see `orchestra why`"
            )
        done: list[Turn] = []
        async with self._injector:
            for plan in plans:
                if any(turn.unrecovered for turn in done):
                    turn = Turn(plan.node, "the cluster has not recovered from an earlier turn")
                elif plan.fault is None:
                    turn = Turn(plan.node, plan.skipped)
                else:
                    turn = await self._take_away(plan.node, first)
                if turn.skipped:
                    self._log(f"{turn.node}: skipped: {turn.skipped}")
                done.append(turn)
        weaknesses = weaknesses_of(first.inventory)
        verdicts = turns.verdicts_of(first, weaknesses, done, self._settings.max_gap)
        return RehearsalResult(self._settings, done, verdicts)

    async def _wait_out(self, find: Callable[[ClusterState], dict[str, str]], seconds: float) -> ClusterState:
        """Returns the state once `find` finds no problem in it, or after this long."""
        deadline = now() + seconds
        has_logged = False
        while True:
            state = await patiently(lambda: read_state(self._client, self._settings.namespace))
            problems = find(state)
            if not problems or now() > deadline:
                return state
            if not has_logged:
                self._log(f"Waiting up to {seconds:g} s, because {health.summary_of(problems)}.")
                has_logged = True
            await asyncio.sleep(POLL_SECONDS)

    async def _take_away(self, node: str, first: ClusterState) -> Turn:
        before = await self._wait_out(partial(health.covered_for, node), _TEMPORARY_REPLICA_SECONDS)
        plan = await self._plan_node(node, before)
        if plan.fault is None:
            return Turn(node, plan.skipped)
        return await _NodeTurn(
            self._client, self._injector, self._settings, before, plan.fault, self._log
        ).run(first)


class _NodeTurn:
    """Takes one node away, brings it back, and waits for the recovery."""

    def __init__(
        self,
        client: Client,
        injector: Injector,
        settings: Settings,
        before: ClusterState,
        planned: PlannedFault,
        log: Callable[[str], None],
    ) -> None:
        self._client = client
        self._injector = injector
        self._settings = settings
        self._before = before
        self._planned = planned
        self._node = planned.request.spec.node
        self._write = log
        plans = plan_probes(before.running_applications.values(), before.inventory, self._node)
        self._targets = {key: plan.target for key, plan in plans.items() if plan.target is not None}
        # The applications that are measured by their ready pods, each with the reason.
        self._unprobed = {key: plan.why_not for key, plan in plans.items() if plan.target is None}
        self._prober = Prober(client, list(self._targets.values()))
        self._pod_outages = PodOutages()
        # False to the end if this process runs on the node's machine.
        self._has_polled_while_away = False

    def _log(self, text: str) -> None:
        self._write(f"{self._node}: {text}")

    @property
    def _traffic(self) -> dict[str, Traffic]:
        pairs = zip(self._targets, self._prober.traffic, strict=True)
        return {key: traffic for key, traffic in pairs if key not in self._unprobed}

    async def run(self, first: ClusterState) -> Turn:
        spares_master = self._planned.request.spare_master
        async with self._prober:
            await self._start_probes()
            self._log(
                "taking it away" + (", but not its master, which the quorum needs" if spares_master else "")
            )
            injected = await self._injector.inject(self._planned)
            self._pod_outages.add(0, turns.without_ready_pods(self._before, self._before, self._node))
            await self._watch_absence(injected)
            returning = now()
            await self._injector.undo(injected)
            returned = min(returning, injected.ended or returning) - injected.started
            self._log(f"bringing it back after {returned:.1f} s")
            unrecovered = await self._watch_recovery(injected.started)
            await self._prober.stop()
        finished = now() - injected.started
        problems = health.summary_of(unrecovered)
        self._log(
            f"not recovered: {problems}" if problems else f"recovered after {finished - returned:.1f} s"
        )
        notes = []
        if not self._has_polled_while_away:
            notes.append(
                f"No master answered while {self._node} was away, so only Services were measured. "
                "Run the rehearsal from a machine that is not a node."
            )
        downtimes = self._downtimes(first, injected.started, finished)
        return Turn(self._node, "", spares_master, returned, finished, downtimes, unrecovered, tuple(notes))

    async def _start_probes(self) -> None:
        observer = [node for node in self._before.inventory.ready_nodes if node != self._node][-1]
        seconds = self._settings.away_max + self._settings.recovery_max + PATIENCE_SECONDS
        await self._prober.run_on(observer, seconds)
        await self._prober.wait_for_first_answers()
        for key, traffic in self._traffic.items():
            if not is_answering(traffic):
                address = describe_target(self._targets[key])
                self._unprobed[key] = (
                    f"{address} does not answer from node {observer}: {commonest_error(traffic)}"
                )

    async def _poll(self) -> ClusterState | None:
        """Reads the cluster and the probes. Returns None unless both have answered."""
        await asyncio.sleep(POLL_SECONDS)
        state = await poll_state(self._client, self._settings.namespace)
        return state if await self._prober.poll() else None

    def _silent_services(self) -> set[str]:
        return {key for key, traffic in self._traffic.items() if not is_answering(traffic)}

    async def _watch_absence(self, injected: InjectedFault) -> None:
        """Returns when nothing more is to be learned from the node's absence."""
        last_seen = None
        stable_since = now()
        while injected.ended is None:
            state = await self._poll()
            await self._injector.refresh()
            if state is None or injected.ended is not None:
                stable_since = now()
                continue
            self._has_polled_while_away = True
            without_pods = turns.without_ready_pods(self._before, state, self._node)
            self._pod_outages.add(now() - injected.started, without_pods)
            down = without_pods | self._silent_services()
            is_pending = self._node in state.inventory.ready_nodes or any(
                turns.may_recover_alone(application, state.inventory, self._node)
                for key, application in state.applications.items()
                if key in down
            )
            if is_pending or down != last_seen:
                last_seen = down
                stable_since = now()
            elif now() - stable_since >= turns.STABLE_SECONDS:
                return

    async def _watch_recovery(self, started: float) -> dict[str, str]:
        """Waits for the recovery. Returns the problems that remain at the timeout."""
        deadline = now() + self._settings.recovery_max
        while True:
            state = await self._poll()
            if state is None:
                if now() > deadline:
                    return {"the masters": "do not answer"}
                continue
            self._pod_outages.add(now() - started, turns.without_ready_pods(self._before, state, ""))
            problems = dict.fromkeys(self._silent_services() & state.applications.keys(), "does not answer")
            problems |= health.unrecovered(self._before, state)
            if not problems or now() > deadline:
                return problems

    def _downtimes(self, first: ClusterState, started: float, finished: float) -> dict[str, Downtime]:
        downtimes = {}
        for key, traffic in self._traffic.items():
            outages = turns.shifted(traffic.outages, started - self._prober.started)
            downtimes[key] = Downtime(
                outages, describe_target(self._targets[key]), traffic.requests, traffic.failed
            )
        if self._has_polled_while_away:
            for key, reason in self._unprobed.items():
                downtimes[key] = Downtime(
                    self._pod_outages.of(key, finished), f"ready pods, because {reason}"
                )
        for key in downtimes.keys() & first.applications.keys():
            if len(first.applications[key].nodes) > 1 and self._before.applications[key].nodes == [
                self._node
            ]:
                downtimes[key] = downtimes[key]._replace(is_excused=True)
        return downtimes
