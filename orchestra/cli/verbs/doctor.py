"""`orchestra doctor` finds faults of this machine and of the cluster, and says how to mend each."""

import os
from dataclasses import field, replace

from orchestra.base.errors import OrchestraError, UsageError
from orchestra.base.records import dataclass
from orchestra.base.system.portability import IS_LINUX, NAME, needs_linux
from orchestra.cli.command import Command
from orchestra.cli.flags import Flag
from orchestra.cli.printing.structured import STRUCTURED
from orchestra.cli.session import Session
from orchestra.cli.verbs.cluster_checks import ClusterChecks
from orchestra.hosts.doctor.clocks import clock_skew_findings
from orchestra.hosts.doctor.host import host_findings
from orchestra.hosts.doctor.local_machine import (
    apply_fix,
    local_facts,
    local_purpose,
    rootless_findings,
    route_findings,
)
from orchestra.hosts.doctor.purpose import MachinePurpose
from orchestra.hosts.services.layout import MASTER, ROLES
from orchestra.objects.findings.finding import Finding, worst_first


@dataclass
class _Report:
    roles: list[str]
    machine: list[Finding]
    cluster: list[Finding]
    skipped: list[str]
    fixed: list[str] = field(default_factory=list)

    @property
    def is_ok(self) -> bool:
        return not any(each.is_fatal for each in (*self.machine, *self.cluster))


def _machine(purpose: MachinePurpose, cluster: ClusterChecks) -> list[Finding]:
    facts = local_facts(purpose)
    found = host_findings(facts, purpose)
    found += rootless_findings(purpose)
    found += route_findings(facts, purpose, has_routes=cluster.has_routes)
    if cluster.clock is not None:
        found += clock_skew_findings(facts, cluster.clock, "the master's", MASTER in purpose.roles)
    return found


def _fix(session: Session, findings: list[Finding]) -> tuple[list[str], bool]:
    """Applies the fixes of findings. Returns the problems that were fixed, and whether all fixes have run."""
    fixable = [each for each in findings if each.fix]
    fixed = []
    if fixable and os.geteuid():
        session.warn("error: only root can fix this machine: run `sudo orchestra doctor --fix`")
        return [], False
    for finding in fixable:
        try:
            apply_fix(finding)
            fixed.append(finding.problem)
        except OrchestraError as error:
            session.warn(f'error: cannot fix "{finding.problem}": {error}')
    return fixed, len(fixed) == len(fixable)


def _data(report: _Report) -> dict[str, object]:
    findings = [
        {
            "scope": scope,
            "problem": each.problem,
            "remedy": each.remedy,
            "fatal": each.is_fatal,
            "fixable": bool(each.fix),
            "needsReboot": each.needs_reboot,
            "details": list(each.details),
        }
        for scope, found in (("machine", report.machine), ("cluster", report.cluster))
        for each in found
    ]
    return {
        "ok": report.is_ok,
        "roles": report.roles,
        "findings": findings,
        "fixed": report.fixed,
        "skipped": report.skipped,
    }


def _section(title: str, findings: list[Finding], offers_fix: bool) -> list[str]:
    lines = [f"{title}:" if findings else f"{title}: no fault found"]
    for each in findings:
        lines.append(f"  {'FATAL  ' if each.is_fatal else 'warning'}  {each.problem}")
        lines += (f"             {line}" for line in each.details)
        lines.append(
            f"           Remedy: {each.remedy}{' (or use --fix)' if each.fix and offers_fix else ''}"
        )
    return lines


def _text(session: Session, report: _Report, has_cluster: bool) -> str:
    lines = [f"Applied the fix for: {problem}" for problem in report.fixed]
    title = f"This machine, as {' and '.join(report.roles) or 'client'}"
    if IS_LINUX:
        lines += _section(title, report.machine, not session.options.fix)
    if has_cluster:
        lines += _section(f"The cluster at {session.settings.server}", report.cluster, False)
    return "\n".join([*lines, *(f"Not checked: {what}" for what in report.skipped)])


async def _doctor(session: Session) -> int:
    session.take_no_words()
    options = session.options
    if options.output not in ("", *STRUCTURED):
        raise UsageError("--output must be 'yaml' or 'json'")
    if not set(ROLES).issuperset(options.role):
        raise UsageError("--role must be 'master', 'agent' or 'master,agent'")
    if not IS_LINUX and (options.role or options.fix):
        raise needs_linux(
            "a master or an agent",
            "run this on that machine, or check hosts with `orchestra fleet up --dry-run`",
        )
    cluster = ClusterChecks(session)
    await cluster.run()
    if IS_LINUX:
        report, all_fixed = _with_machine(session, cluster)
    else:
        skipped = f"this computer (it runs {NAME}, and masters and agents need Linux)"
        report = _Report([], [], worst_first(cluster.findings), [skipped, *cluster.skipped])
        all_fixed = True
    if options.output:
        session.write(STRUCTURED[options.output](_data(report)))
    else:
        session.say(_text(session, report, cluster.exists))
    return 0 if report.is_ok and all_fixed else 1


def _with_machine(session: Session, cluster: ClusterChecks) -> tuple[_Report, bool]:
    """Examines this machine, and mends it with --fix. Returns the report, and whether all fixes have run."""
    options = session.options
    purpose, set_up = local_purpose()
    # A machine that only calls a cluster elsewhere need not be fit to be part of it.
    default = () if session.settings.server_named else ROLES
    purpose = replace(purpose, roles=frozenset(options.role or purpose.roles or default))
    found = _machine(purpose, cluster)
    fixed, all_fixed = _fix(session, found) if options.fix else ([], True)
    if fixed:
        found = _machine(purpose, cluster)
    skipped = ["the firewall and /etc/orchestra (they need root)"] if purpose.roles and os.geteuid() else []
    report = _Report(
        sorted(purpose.roles, reverse=True),
        worst_first([*set_up, *found]),
        worst_first(cluster.findings),
        [*skipped, *cluster.skipped],
        fixed,
    )
    return report, all_fixed


COMMANDS = (
    Command(
        "doctor",
        "Find faults of this machine and of the cluster, and say how to mend each. "
        "Exits with 1 if one is fatal.",
        "[options]",
        (
            Flag(
                "fix", "Mend what is safe to mend on this machine. Needs root; never reboots.", shape="bool"
            ),
            Flag(
                "role", "Check this machine as master, agent or both (default: what it runs).", shape="list"
            ),
            Flag("output", "json or yaml.", "o"),
        ),
        "orchestra doctor\nsudo orchestra doctor --role=agent --fix\norchestra doctor -o json",
        _doctor,
    ),
)
