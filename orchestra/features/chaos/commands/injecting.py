"""Implements the subcommands of `orchestra chaos` that inject, list and undo single faults."""

import secrets
from collections.abc import Sequence

from orchestra.base.errors import ApiError, OrchestraError, Reported, UsageError
from orchestra.base.units import NS_PER_MS
from orchestra.cli.errors import format_error
from orchestra.cli.printing.structured import json_text
from orchestra.cli.printing.tables import plain_table
from orchestra.cli.session import Session
from orchestra.features.chaos.commands.session import check_durations, connect
from orchestra.features.chaos.engine import targets
from orchestra.features.chaos.engine.survey import read_state
from orchestra.features.chaos.model import specs
from orchestra.objects.printers.ages import human_duration, time_since_ns
from orchestra.pb.faults_v1_pb2 import Fault, FaultSpec


def _spec_from_flags(session: Session, action: str) -> FaultSpec:
    """Returns a fault without its target. Raises: UsageError."""
    options = session.options
    spec = FaultSpec(kind=targets.KINDS[action])
    if spec.kind in specs.NETWORK_KINDS:
        spec.peers.extend(targets.peer_names(options.peers))
    if spec.kind == FaultSpec.PARTITION:
        spec.direction = targets.DIRECTIONS.get(options.one_way, FaultSpec.BOTH)
        spec.reject = options.reject
    elif spec.kind == FaultSpec.DELAY:
        if not 1 <= options.by * 1000 <= specs.DELAY_MS_MAX:
            raise UsageError(f"--by must be from 1ms to {specs.DELAY_MS_MAX // 1000}s")
        spec.delay_ms = round(options.by * 1000)
    elif spec.kind == FaultSpec.LOSS:
        try:
            spec.loss = targets.parse_share(options.rate)
        except ValueError as error:
            raise UsageError(f"--rate: {error}") from None
        if not spec.loss:
            raise UsageError("--rate must be above 0%")
    return spec


async def inject(action: str, session: Session) -> int:
    """Injects the fault that a subcommand such as `power-off` names."""
    options = session.options
    target = targets.parse_target(session.single_argument("target"))
    spec = _spec_from_flags(session, action)
    seconds = getattr(options, "for")
    check_durations({"for": seconds})
    async with connect(session) as chaos:
        state = await read_state(chaos.client, session.namespace)
        candidates = targets.candidates(spec, target, state, session.namespace)
        if not candidates:
            raise OrchestraError(targets.why_no_candidate(target))
        spare_master = getattr(options, "spare_master", False)
        planned = await chaos.injector.plan(secrets.choice(candidates), seconds, spare_master=spare_master)
        await chaos.confirm([(str(planned), planned)])
        injected = await chaos.injector.inject(planned)
        fault_id = injected.fault.id
        if options.detach:
            chaos.injector.detach()
            if not options.output:
                session.print_line(f"Fault {fault_id}: {planned}.")
                session.hint(
                    f"To end it sooner: orchestra chaos undo {' '.join([fault_id, *session.cluster_flags])}"
                )
        else:
            if injected.ended is None:
                session.warn(f"Fault {fault_id}: {planned}. Ctrl-C ends it sooner.")
            await chaos.injector.wait_until_ended(injected)
            if not options.output:
                session.print_line(_end_text(injected.fault))
    if options.output:
        session.write(json_text(_fault_json(injected.fault)))
    return 0


def _end_text(fault: Fault) -> str:
    remark = f" ({fault.message})" if fault.message else ""
    return f"The {specs.describe(fault.spec)} has ended{remark}."


def _fault_json(fault: Fault) -> dict[str, object]:
    from google.protobuf.json_format import MessageToDict

    # That function writes 64-bit numbers as strings.
    times = {"startedMs": fault.started_ms, "deadlineMs": fault.deadline_ms, "endedMs": fault.ended_ms}
    return {**MessageToDict(fault), **times, "description": specs.describe(fault.spec)}


def _is_active(fault: Fault) -> bool:
    return fault.state in (Fault.STARTING, Fault.ACTIVE)


def _print_json(session: Session, faults: Sequence[Fault]) -> None:
    session.write(json_text({"faults": [_fault_json(each) for each in faults]}))


async def list_faults(session: Session) -> int:
    session.reject_arguments()
    faults = sorted(await session.client.faults.list(), key=lambda each: each.started_ms)
    if session.options.output:
        _print_json(session, faults)
    elif not faults:
        session.warn("No faults found.")
    else:
        now_ns = session.now_ns()
        rows = [
            (
                each.id,
                Fault.State.Name(each.state).capitalize(),
                time_since_ns(each.started_ms * NS_PER_MS, now_ns),
                human_duration(max(0, each.deadline_ms - now_ns // NS_PER_MS) // 1000)
                if _is_active(each)
                else "-",
                each.user or "<none>",
                specs.describe(each.spec) + (f": {each.message}" if each.message else ""),
            )
            for each in faults
        ]
        header = ("ID", "STATE", "AGE", "LEFT", "USER", "FAULT")
        session.write(plain_table(header, rows, headers=not session.options.no_headers))
    return 0


async def undo(session: Session) -> int:
    if session.options.all == bool(session.arguments):
        raise UsageError("give either the IDs of faults, which `orchestra chaos list` shows, or --all")
    faults = session.client.faults
    ids = session.arguments or [each.id for each in await faults.list() if _is_active(each)]
    undone = []
    error_lines = []

    async def undo_one(fault_id: str) -> None:
        try:
            fault = await faults.undo(fault_id)
        except ApiError as error:
            error_lines.extend(format_error(error))
            return
        undone.append(fault)
        if fault.state == Fault.FAILED:
            error_lines.append(f"error: fault {fault.id} has failed: {fault.message}")
        elif not session.options.output:
            session.print_line(_end_text(fault))

    await session.gather(map(undo_one, ids))
    if session.options.output:
        _print_json(session, undone)
    elif not ids:
        session.warn("No fault is active.")
    if error_lines:
        raise Reported(error_lines)
    return 0
