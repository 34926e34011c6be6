"""Checks a scenario against a cluster, and runs it. Units: seconds."""

import asyncio
from collections.abc import Callable, Sequence
from typing import Final, NamedTuple

from orchestra.base.errors import BadRequest, NotFound, OrchestraError, PreconditionFailed, UsageError
from orchestra.client import Client
from orchestra.features.chaos.engine import health, targets
from orchestra.features.chaos.engine.health import ClusterState
from orchestra.features.chaos.engine.injector import InjectedFault, Injector, PlannedFault
from orchestra.features.chaos.engine.probe_plans import (
    commonest_error,
    describe_target,
    is_answering,
    preferred,
    targets_of,
)
from orchestra.features.chaos.engine.prober import Prober
from orchestra.features.chaos.engine.scenario import (
    FaultStep,
    Scenario,
    ServiceProbe,
    Wait,
    unrolled,
    violations,
)
from orchestra.features.chaos.engine.scenario_file import InvalidScenario
from orchestra.features.chaos.engine.scenario_report import PastFault, ScenarioResult
from orchestra.features.chaos.engine.survey import (
    PATIENCE_SECONDS,
    POLL_SECONDS,
    now,
    patiently,
    poll_state,
    read_state,
)
from orchestra.features.chaos.engine.weaknesses import Weakness, services_of, weaknesses_of
from orchestra.pb.faults_v1_pb2 import ProbeTarget

# How many of a random target's candidates get a dry run, before the step counts as refused.
_CANDIDATES_MAX: Final = 10


class CheckedScenario(NamedTuple):
    """A scenario whose names all exist, and whose faults the cluster would accept."""

    scenario: Scenario
    namespace: str
    seed: int
    state: ClusterState
    # One for each of the scenario's probes.
    targets: Sequence[ProbeTarget]
    # Each fault of the file, with a dry run for the target that it would choose now.
    previews: Sequence[tuple[FaultStep, PlannedFault]]


async def check_scenario(
    client: Client, injector: Injector, scenario: Scenario, namespace: str, seed: int
) -> CheckedScenario:
    """Injects nothing. Raises: InvalidScenario; OrchestraError, as when an application is down."""
    state = await read_state(client, namespace)
    mistakes = []
    probe_targets = []
    for probe in scenario.probes:
        try:
            probe_targets.append(_probe_target(probe, state, namespace))
        except UsageError as error:
            mistakes.append((probe.line, str(error)))
    steps = {id(step): step for step in unrolled(scenario.steps) if isinstance(step, FaultStep)}.values()
    previews = []
    for choice, step in enumerate(steps):
        try:
            previews.append((step, await _choose(injector, step, state, namespace, seed, choice)))
        except (UsageError, BadRequest, NotFound, PreconditionFailed) as error:
            mistakes.append((step.line, str(error)))
    if mistakes:
        raise InvalidScenario(scenario.source, mistakes)
    return CheckedScenario(scenario, namespace, seed, state, probe_targets, previews)


def _probe_target(probe: ServiceProbe, state: ClusterState, namespace: str) -> ProbeTarget:
    inventory = state.inventory
    service = next((each for each in inventory.services if each.metadata.name == probe.service), None)
    if service is None:
        raise UsageError(f'the namespace {namespace} has no Service "{probe.service}"')
    behind = [each for each in state.applications.values() if service in services_of(each, inventory)]
    possible = targets_of(service, [pod for each in behind for pod in each.pods])
    if not possible:
        raise UsageError(
            f"the Service {probe.service} cannot be probed: it needs a cluster IP and a TCP port"
        )
    matching = [each for each in possible if probe.port in (0, each.port)]
    if not matching:
        ports = ", ".join(str(each.port) for each in possible)
        raise UsageError(f"the Service {probe.service} has no TCP port {probe.port}: it has {ports}")
    target = preferred(matching)
    if probe.path is not None:
        target.path = probe.path
    return target


async def _choose(
    injector: Injector, step: FaultStep, state: ClusterState, namespace: str, seed: int, choice: int
) -> PlannedFault:
    """Returns the first of a step's candidates that the cluster accepts. Raises: OrchestraError."""
    specs = targets.candidates(step.spec, step.target, state, namespace)
    if step.target.is_random:
        busy = {targets.machine_name(each.fault.spec) for each in injector.active}
        specs = [spec for spec in specs if targets.machine_name(spec) not in busy] or specs
    refusal = OrchestraError(targets.why_no_candidate(step.target))
    for spec in targets.in_seeded_order(specs, seed, choice)[:_CANDIDATES_MAX]:
        try:
            return await injector.plan(spec, step.seconds, spare_master=step.spare_master)
        except PreconditionFailed as error:
            refusal = error
    raise refusal


class _ExpectationFailed(Exception):
    """Ends a run early. Its arguments are the messages."""


class ScenarioRun:
    """One run of a checked scenario. `log` gets a line for each event."""

    def __init__(
        self, client: Client, injector: Injector, checked: CheckedScenario, log: Callable[[str], None]
    ) -> None:
        self._client = client
        self._injector = injector
        self._checked = checked
        self._scenario = checked.scenario
        self._write = log
        self._prober = Prober(client, checked.targets)
        self._before = checked.state
        self._started = now()
        self._faults: list[InjectedFault] = []
        self._longest_recovery = 0.0

    async def run(self) -> ScenarioResult:
        """Runs the steps until one expectation fails. Raises: OrchestraError if it cannot begin or go on."""
        async with self._prober, self._injector:
            await self._begin()
            try:
                for step in unrolled(self._scenario.steps):
                    await (self._wait(step) if isinstance(step, Wait) else self._inject(step))
                if self._injector.active:
                    await self._finish(*self._injector.active)
                await self._prober.stop()
                failures = self._violations(is_final=True)
            except _ExpectationFailed as failed:
                failures = list(failed.args)
        traffic = list(zip(self._checked.targets, self._prober.traffic, strict=True))
        weaknesses = self._weaknesses() if failures else []
        faults = [
            PastFault(each.fault, each.started - self._started, (each.ended or each.deadline) - self._started)
            for each in self._faults
        ]
        return ScenarioResult(
            self._checked.seed, faults, traffic, self._longest_recovery, failures, weaknesses
        )

    def _log(self, text: str) -> None:
        self._write(f"{now() - self._started:6.1f} s  {text}")

    async def _read_state(self) -> ClusterState:
        return await patiently(lambda: read_state(self._client, self._checked.namespace))

    async def _begin(self) -> None:
        self._before = await self._read_state()
        await self._keep_probing(0, self._before.inventory.ready_nodes)
        await self._prober.wait_for_first_answers()
        down = [
            f"{describe_target(target)} does not answer ({commonest_error(seen)})"
            for target, seen in zip(self._checked.targets, self._prober.traffic, strict=True)
            if not is_answering(seen)
        ]
        if not self._checked.targets:
            applications = self._before.applications
            down = [f"{key} has no ready pod" for key, each in applications.items() if not each.ready_pods]
        if down:
            raise OrchestraError(f"nothing was injected, because {', and '.join(down)}: see `orchestra why`")
        self._started = now()

    async def _keep_probing(self, seconds: float, nodes: Sequence[str]) -> None:
        """Has one of these nodes probe during a step of this length, and during what is left to wait for."""
        if not self._checked.targets:
            return
        if not nodes:
            raise OrchestraError("the probes need a ready node that no fault affects, and none is left")
        left = max([seconds, *(each.deadline - now() for each in self._injector.active)])
        node = self._prober.node if self._prober.node in nodes else nodes[-1]
        await self._prober.run_on(node, left + self._scenario.recovery + PATIENCE_SECONDS)

    async def _wait(self, step: Wait) -> None:
        end = now() + step.seconds
        await self._keep_probing(step.seconds, [self._prober.node])
        had_faults = bool(self._injector.active)
        while now() < end:
            await self._poll(min(POLL_SECONDS, end - now()))
        # A wait that outlasts the background faults must not hide a failed recovery from them.
        if had_faults and not self._injector.active:
            await self._finish()

    async def _inject(self, step: FaultStep) -> None:
        state = await self._read_state()
        checked = self._checked
        try:
            planned = await _choose(
                self._injector, step, state, checked.namespace, checked.seed, len(self._faults)
            )
        except OrchestraError as error:
            raise OrchestraError(f"{self._scenario.source}:{step.line}: {error}") from error
        specs = [planned.request.spec, *(each.fault.spec for each in self._injector.active)]
        affected = {node for spec in specs for node in targets.affected_nodes(spec, state)}
        free = [node for node in state.inventory.ready_nodes if node not in affected]
        # Only its peers notice a fault of the packets between two machines.
        await self._keep_probing(step.seconds, [node for node in free if node in step.spec.peers] or free)
        self._log(str(planned))
        injected = await self._injector.inject(planned)
        self._faults.append(injected)
        if not step.background or injected.ended is not None:
            await self._finish(injected)

    async def _poll(self, pause: float = POLL_SECONDS) -> bool:
        """Returns whether the probes' results are current. Raises: _ExpectationFailed."""
        await asyncio.sleep(pause)
        is_current = await self._prober.poll()
        if failures := self._violations(is_final=False):
            raise _ExpectationFailed(*failures)
        for each in await self._injector.refresh():
            self._log(f"end of the {each}")
        return is_current

    def _violations(self, *, is_final: bool) -> list[str]:
        return [
            f"service/{probe.service}: {violation}"
            for probe, traffic in zip(self._scenario.probes, self._prober.traffic, strict=True)
            for violation in violations(probe.limits, traffic, is_final=is_final)
        ]

    async def _finish(self, *faults: InjectedFault) -> None:
        """Waits for the end of these faults, and then for the recovery, unless others are still active."""
        while any(each.ended is None for each in faults):
            await self._poll()
        if self._injector.active:
            return
        ended = max(each.ended or 0 for each in self._faults)
        limit = self._scenario.recovery
        # After a wait, the recovery may have been complete long before this first look.
        was_seen_broken = bool(faults)
        while problems := await self._problems():
            was_seen_broken = True
            if now() > ended + limit:
                raise _ExpectationFailed(f"no recovery within {limit:g} s: {health.summary_of(problems)}")
        if was_seen_broken:
            self._longest_recovery = max(self._longest_recovery, now() - ended)
            self._log(f"recovered after {now() - ended:.1f} s")

    async def _problems(self) -> dict[str, str]:
        is_current = await self._poll()
        state = await poll_state(self._client, self._checked.namespace)
        if state is None:
            return {"the masters": "do not answer"}
        problems = health.unrecovered(self._before, state)
        if not is_current:
            problems[f"node/{self._prober.node}"] = "does not report its probes"
        for target, traffic in zip(self._checked.targets, self._prober.traffic, strict=True):
            if not is_answering(traffic):
                problems[f"service/{target.service}"] = "does not answer"
        return problems

    def _weaknesses(self) -> list[Weakness]:
        inventory = self._before.inventory
        probed = {target.service for target in self._checked.targets}
        keys = {
            key
            for key, application in self._before.applications.items()
            if not probed or any(each.metadata.name in probed for each in services_of(application, inventory))
        }
        return [each for each in weaknesses_of(inventory) if each.application in keys]
