"""Implements `orchestra doctor`, which finds problems of this machine and the cluster, with remedies.

This module runs the checks, applies the fixes for --fix, and prints the report. The machine's checks are in
`hosts/doctor`, and `ClusterChecks` runs those of the cluster.
"""

import os
from collections.abc import Callable, Iterable, Sequence
from dataclasses import dataclass, field, replace
from itertools import chain, repeat
from typing import NamedTuple

from orchestra.base.errors import OrchestraError, UsageError
from orchestra.base.system.portability import IS_LINUX, SYSTEM_NAME, linux_only_error
from orchestra.cli.command import Command
from orchestra.cli.flags import Flag
from orchestra.cli.printing.structured import FORMATTERS
from orchestra.cli.session import Session
from orchestra.features.backups.hosts.checks import restic_problems
from orchestra.features.backups.restic.locating import find_restic
from orchestra.features.diagnosis.commands.doctor_cluster import SEE_TRACEBACK, ClusterChecks
from orchestra.features.diagnosis.commands.problems import cause_of, problem_data, remedy_of
from orchestra.features.diagnosis.model.guard import CheckGuard, failed_checks
from orchestra.features.drbd.hosts import mirror_problems
from orchestra.features.ingress.hosts.checks import route_problems
from orchestra.features.mesh.commands.printing import one_per_pair, paths_table
from orchestra.features.mesh.hosts.checks import implementation_problems, mesh_firewall_problems
from orchestra.features.mesh.model.status import PathData
from orchestra.features.mesh.model.wireguard_program import find_wireguard_go
from orchestra.hosts.doctor.clocks import clock_skew_problems
from orchestra.hosts.doctor.facts import MachineFacts
from orchestra.hosts.doctor.firewalls import kubelet_port_problems
from orchestra.hosts.doctor.host import host_checks
from orchestra.hosts.doctor.local_machine import (
    apply_fix,
    local_facts,
    local_purpose,
    namespace_problems,
    rootless_problems,
)
from orchestra.hosts.doctor.purpose import MachinePurpose
from orchestra.hosts.services.layout import MASTER, ROLES
from orchestra.objects.problems.problem import Problem, Severity, worst_first
from orchestra.pb import insight_v1_pb2 as pb

# The most paths of the mesh in the text output.
_PATHS_MAX = 30


class _Entry(NamedTuple):
    """A problem of the report, whether this command or the leader has found it."""

    message: pb.Problem
    details: Sequence[str] = ()
    is_fixable: bool = False
    needs_reboot: bool = False


def _entries(problems: Iterable[Problem]) -> list[_Entry]:
    return [
        _Entry(
            pb.Problem(
                id=each.id,
                state=pb.BAD if each.severity >= Severity.PROBLEM else pb.BUSY,
                is_fatal=each.is_fatal,
                text=each.cause,
                remedy=each.remedy,
            ),
            is_fixable=bool(each.fix),
            needs_reboot=each.needs_reboot,
        )
        for each in worst_first(problems)
    ]


def _cluster_entries(cluster: ClusterChecks) -> list[_Entry]:
    """Where both have found a problem, this command's wins, because it has asked every master."""
    own_ids = {each.id for each in cluster.own_problems}
    pairs = zip(cluster.leaders_problems, chain(cluster.details, repeat(())), strict=False)
    of_leader = (_Entry(message, details) for message, details in pairs if message.id not in own_ids)
    entries = (*_entries(cluster.own_problems), *of_leader)
    return sorted(entries, key=lambda each: (not each.message.is_fatal, each.message.state != pb.BAD))


@dataclass
class _DoctorReport:
    # The roles that this machine was checked for. It has none if it is only a client.
    roles: list[str]
    machine: list[_Entry]
    cluster: list[_Entry]
    # A text for each part that could not be checked, with the reason.
    skipped: list[str]
    # The problems that --fix has fixed.
    fixed: list[str] = field(default_factory=list)
    # The paths through the WireGuard mesh, each with the node at which it starts.
    paths: list[tuple[str, PathData]] = field(default_factory=list)

    @property
    def is_ok(self) -> bool:
        return not any(each.message.state == pb.BAD for each in (*self.machine, *self.cluster))


def _machine_problems(
    purpose: MachinePurpose, cluster: ClusterChecks, *, wants_mirrors: bool
) -> list[Problem]:
    checks = CheckGuard(quotes_errors=True)
    found: list[Problem] = []
    with checks.guard("this machine"):
        facts = local_facts(purpose)
        for name, check in _machine_checks(facts, purpose, cluster, wants_mirrors=wants_mirrors).items():
            with checks.guard(name):
                found += check()
    return [*found, *failed_checks(checks.failures, SEE_TRACEBACK)]


def _machine_checks(
    facts: MachineFacts, purpose: MachinePurpose, cluster: ClusterChecks, *, wants_mirrors: bool
) -> dict[str, Callable[[], Iterable[Problem]]]:
    from orchestra_agent.node.namespace_denial import try_namespaces

    checks = host_checks(facts, purpose)
    checks["namespaces"] = lambda: namespace_problems(purpose, try_namespaces)
    checks["rootless agents"] = lambda: rootless_problems(purpose)
    checks["the ingress proxy"] = lambda: route_problems(facts, purpose, has_routes=cluster.has_routes)
    if cluster.has_scrapers and purpose.kubelet_port.role in purpose.roles:
        checks["the kubelet's port"] = lambda: kubelet_port_problems(facts.firewalls, purpose.kubelet_port)
    if facts.is_in_mesh and purpose.has_pod_network:
        checks["WireGuard"] = lambda: implementation_problems(
            facts, has_wireguard_go=bool(find_wireguard_go())
        )
        checks["WireGuard's port"] = lambda: mesh_firewall_problems(facts)
    checks["restic"] = lambda: restic_problems(
        purpose,
        has_restic=bool(find_restic()),
        is_used_on_nodes=cluster.lacks_restic,
        is_used_on_masters=cluster.has_backup_setting,
    )
    if wants_mirrors or cluster.uses_mirrors or facts.has_mirrored_volumes:
        checks["DRBD"] = lambda: mirror_problems(facts, purpose)
    if (clock := cluster.clock) is not None:
        checks["the clock's offset"] = lambda: clock_skew_problems(
            facts, reference=clock, reference_name="the master's", is_master=MASTER in purpose.roles
        )
    return checks


def _apply_fixes(session: Session, problems: list[Problem]) -> tuple[list[str], bool]:
    """Applies the fixes of problems. Returns the problems that were fixed, and whether every fix worked."""
    fixable = [each for each in problems if each.fix]
    fixed = []
    if fixable and os.geteuid():
        session.warn("error: only root can fix this machine: run `sudo orchestra doctor --fix`")
        return [], False
    for problem in fixable:
        try:
            apply_fix(problem)
            fixed.append(problem.cause)
        except OrchestraError as error:
            session.warn(f'error: cannot fix "{problem.cause}": {error}')
    return fixed, len(fixed) == len(fixable)


def _report_as_data(report: _DoctorReport) -> dict[str, object]:
    problems = [
        {
            "scope": scope,
            **problem_data(each.message),
            "problem": cause_of(each.message),
            "fatal": each.message.is_fatal,
            "fixable": each.is_fixable,
            "needsReboot": each.needs_reboot,
            "details": list(each.details),
        }
        for scope, found in (("machine", report.machine), ("cluster", report.cluster))
        for each in found
    ]
    return {
        "ok": report.is_ok,
        "roles": report.roles,
        "findings": problems,
        "fixed": report.fixed,
        "skipped": report.skipped,
        "paths": [{"node": node, **path} for node, path in report.paths],
    }


def _section_lines(title: str, entries: list[_Entry], flags: Sequence[str], *, offers_fix: bool) -> list[str]:
    lines = [f"{title}:" if entries else f"{title}: no fault found"]
    for each in entries:
        problem = each.message
        severity = "problem" if problem.state == pb.BAD else "warning"
        lines.append(f"  {'FATAL  ' if problem.is_fatal else severity}  {cause_of(problem)}")
        lines += (f"             {line}" for line in each.details)
        offer = " (or use --fix)" if each.is_fixable and offers_fix and "--fix" not in problem.remedy else ""
        lines.append(f"           Remedy: {remedy_of(problem, flags)}{offer}")
    return lines


def _report_as_text(session: Session, report: _DoctorReport, has_cluster: bool) -> str:
    lines = [f"Applied the fix for: {cause}" for cause in report.fixed]
    title = f"This machine, as {' and '.join(report.roles) or 'client'}"
    if IS_LINUX:
        lines += _section_lines(title, report.machine, (), offers_fix=not session.options.fix)
    if has_cluster:
        lines += _section_lines(
            f"The cluster at {session.settings.server}",
            report.cluster,
            session.cluster_flags,
            offers_fix=False,
        )
    if report.paths:
        lines.append("Paths through the mesh:")
        table = paths_table(report.paths[:_PATHS_MAX], shows_problems=False)
        lines += (f"  {line}" for line in table.splitlines())
        if len(report.paths) > _PATHS_MAX:
            lines.append(f"  and {len(report.paths) - _PATHS_MAX} more: see `orchestra mesh status`")
    return "\n".join([*lines, *(f"Not checked: {what}" for what in report.skipped)])


async def _doctor(session: Session) -> int:
    session.reject_arguments()
    options = session.options
    if options.output not in ("", *FORMATTERS):
        raise UsageError("--output must be 'yaml' or 'json'")
    if not set(ROLES).issuperset(options.role):
        raise UsageError("--role must be 'master', 'agent' or 'master,agent'")
    if not IS_LINUX and (options.role or options.fix):
        raise linux_only_error(
            "a master or an agent",
            "run this on that machine, or check hosts with `orchestra fleet up --dry-run`",
        )
    cluster = ClusterChecks(session)
    await cluster.run()
    if IS_LINUX:
        report, all_fixed = _examine_machine(session, cluster)
    else:
        skipped = f"this computer (it runs {SYSTEM_NAME}, and masters and agents need Linux)"
        report = _DoctorReport(
            roles=[], machine=[], cluster=_cluster_entries(cluster), skipped=[skipped, *cluster.skipped]
        )
        all_fixed = True
    report.paths = one_per_pair(cluster.mesh_members)
    if options.output:
        session.write(FORMATTERS[options.output](_report_as_data(report)))
    else:
        session.print_line(_report_as_text(session, report, has_cluster=cluster.exists))
    return 0 if report.is_ok and all_fixed else 1


def _examine_machine(session: Session, cluster: ClusterChecks) -> tuple[_DoctorReport, bool]:
    """Examines this machine, and repairs it with --fix. Returns the report, and whether every fix worked."""
    options = session.options
    # An invalid config file or a stopped daemon becomes a problem.
    purpose = MachinePurpose()
    setup_problems: list[Problem] = []
    checks = CheckGuard(quotes_errors=True)
    with checks.guard("this machine's roles"):
        purpose, setup_problems = local_purpose()
    setup_problems += failed_checks(checks.failures, SEE_TRACEBACK)
    # Without a detected role or --role, a machine whose CLI is configured for an API server is taken for a
    # user's workstation, with no role. Any other may be about to join a cluster, so both roles are checked.
    default_roles = () if session.settings.is_server_configured else ROLES
    purpose = replace(purpose, roles=frozenset(options.role or purpose.roles or default_roles))
    found = _machine_problems(purpose, cluster, wants_mirrors=options.mirrored)
    fixed, all_fixed = _apply_fixes(session, found) if options.fix else ([], True)
    if fixed:
        found = _machine_problems(purpose, cluster, wants_mirrors=options.mirrored)
    skipped = ["the firewall and /etc/orchestra (they need root)"] if purpose.roles and os.geteuid() else []
    report = _DoctorReport(
        sorted(purpose.roles, reverse=True),
        _entries([*setup_problems, *found]),
        _cluster_entries(cluster),
        [*skipped, *cluster.skipped],
        fixed,
    )
    return report, all_fixed


COMMANDS = (
    Command(
        "doctor",
        "Find problems of this machine and of the cluster, and suggest a remedy for each. The exit code is 1 "
        "if a problem remains that is more than a warning, or if a fix fails.",
        "[options]",
        (
            Flag(
                "fix", "Apply the safe fixes on this machine. It needs root, and never reboots.", type="bool"
            ),
            Flag(
                "mirrored", "Check what mirrored volumes need, even if the cluster has none yet.", type="bool"
            ),
            Flag(
                "role",
                "The roles to check this machine for: master, agent or master,agent (default: those that it "
                "has).",
                type="list",
            ),
            Flag("output", "The output format: json or yaml.", "o"),
        ),
        "orchestra doctor\nsudo orchestra doctor --role=agent --fix\norchestra doctor -o json",
        _doctor,
    ),
)
