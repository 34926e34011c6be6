"""Implements `orchestra chaos run` and `orchestra chaos rehearse`."""

import locale
import os
import secrets

from orchestra.base.errors import UsageError
from orchestra.base.examples import shipped_example
from orchestra.cli.errors import format_error
from orchestra.cli.invocation import FAILED, OK, USAGE
from orchestra.cli.printing.structured import json_text
from orchestra.cli.resources.files import read_bytes
from orchestra.cli.session import Session
from orchestra.features.chaos.commands.session import check_durations, connect
from orchestra.features.chaos.engine import rehearsal_report, scenario_report
from orchestra.features.chaos.engine.injector import PlannedFault
from orchestra.features.chaos.engine.rehearsal import Rehearsal
from orchestra.features.chaos.engine.scenario import FaultStep, unrolled
from orchestra.features.chaos.engine.scenario_file import InvalidScenario, parse_scenario
from orchestra.features.chaos.engine.scenario_run import ScenarioRun, check_scenario
from orchestra.features.chaos.engine.turns import Settings

# A chosen seed is short, so that it is easy to type.
_CHOSEN_SEEDS = 1_000_000


async def run(session: Session) -> int:
    try:
        return await _run(session)
    except InvalidScenario as invalid:
        session.warn_all(line for each in invalid.lines for line in format_error(UsageError(each)))
        return USAGE


async def _run(session: Session) -> int:
    options = session.options
    name = session.single_argument("scenario file")
    if options.seed < 0:
        raise UsageError("--seed must not be negative")
    scenario = parse_scenario(read_bytes(str(shipped_example(name) or name)), name)
    seed = options.seed if "seed" in session.given_flags else scenario.seed
    if seed is None:
        seed = secrets.randbelow(_CHOSEN_SEEDS)
    namespace = (
        session.namespace
        if session.settings.is_namespace_explicit
        else scenario.namespace or session.namespace
    )
    async with connect(session) as chaos:
        checked = await check_scenario(chaos.client, chaos.injector, scenario, namespace, seed)
        steps = list(unrolled(scenario.steps))
        await chaos.confirm(
            [
                (_step_text(step, planned, sum(each is step for each in steps)), planned)
                for step, planned in checked.previews
            ]
        )
        session.warn(f"Running {name} with seed {seed}.")
        result = await ScenarioRun(chaos.client, chaos.injector, checked, session.warn).run()
    session.write(
        json_text(scenario_report.report_json(result))
        if options.output
        else scenario_report.report_text(result)
    )
    return FAILED if result.failures else OK


def _step_text(step: FaultStep, planned: PlannedFault, times: int) -> str:
    """Describes a step, whose target may be another one by the time it runs."""
    repeats = f", {times} times" if times > 1 else ""
    is_chosen_later = step.target.is_random or step.target.kind == "leader"
    return f"{planned}{repeats}" + (f" (for example: the target is {step.target})" if is_chosen_later else "")


async def rehearse(session: Session) -> int:
    session.reject_arguments()
    options = session.options
    away_max = getattr(options, "for")
    check_durations({"for": away_max, "recovery": options.recovery})
    if options.max_gap < 1:
        raise UsageError("--max-gap must be at least 1s: a shorter gap does not count as an outage")
    nodes = [name.removeprefix("node/") for name in options.nodes]
    settings = Settings(session.namespace, nodes, options.max_gap, away_max, options.recovery)
    async with connect(session) as chaos:
        rehearsal = Rehearsal(chaos.client, chaos.injector, settings, session.warn)
        plans = await rehearsal.plan()
        await chaos.confirm(
            [(_turn_text(each.fault), each.fault) for each in plans if each.fault is not None]
        )
        result = await rehearsal.run(plans)
    if options.output:
        session.write(json_text(rehearsal_report.report_json(result)))
    else:
        session.write("\n" + rehearsal_report.report_text(result, _symbols()))
    return OK if result.passed else FAILED


def _turn_text(planned: PlannedFault) -> str:
    spared = ", without its master, which the quorum needs" if planned.request.spare_master else ""
    return f"power cut of node {planned.request.spec.node} for at most {planned.seconds:g} s{spared}"


def _symbols() -> rehearsal_report.Symbols:
    is_utf8 = locale.getencoding().lower().replace("-", "") in ("utf8", "cp65001")
    return (
        rehearsal_report.UNICODE if is_utf8 and os.environ.get("TERM") != "dumb" else rehearsal_report.ASCII
    )
