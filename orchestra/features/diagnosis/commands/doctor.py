"""Implements `orchestra doctor`, which finds problems of this machine and the cluster, with remedies.

This module runs the checks, applies the fixes for --fix, and prints the report. The machine's checks are in
`hosts/doctor`, and `ClusterChecks` runs those of the cluster.
"""

import os
from collections.abc import Callable, Iterable
from dataclasses import dataclass, field, replace

from orchestra.base.errors import OrchestraError, UsageError
from orchestra.base.system.portability import IS_LINUX, SYSTEM_NAME, linux_only_error
from orchestra.cli.command import Command
from orchestra.cli.flags import Flag
from orchestra.cli.printing.structured import FORMATTERS
from orchestra.cli.session import Session
from orchestra.features.backups.hosts.checks import restic_findings
from orchestra.features.backups.restic.locating import find_restic
from orchestra.features.diagnosis.commands.doctor_cluster import SEE_TRACEBACK, ClusterChecks
from orchestra.features.diagnosis.model.checks import Checks
from orchestra.features.diagnosis.model.failed_checks import FAILED_CHECK, failed_check_findings
from orchestra.features.drbd.hosts import mirror_findings
from orchestra.features.ingress.hosts.checks import route_findings
from orchestra.features.mesh.commands.printing import one_per_pair, paths_table
from orchestra.features.mesh.hosts.checks import implementation_findings, mesh_firewall_findings
from orchestra.features.mesh.model.status import PathData
from orchestra.features.mesh.model.wireguard_program import find_wireguard_go
from orchestra.hosts.doctor.clocks import clock_skew_findings
from orchestra.hosts.doctor.facts import MachineFacts
from orchestra.hosts.doctor.firewalls import kubelet_port_findings
from orchestra.hosts.doctor.host import host_checks
from orchestra.hosts.doctor.local_machine import (
    apply_fix,
    local_facts,
    local_purpose,
    namespace_findings,
    rootless_findings,
)
from orchestra.hosts.doctor.purpose import MachinePurpose
from orchestra.hosts.services.layout import MASTER, ROLES
from orchestra.objects.findings.finding import Finding, worst_first

# The most paths of the mesh in the text output.
_PATHS_MAX = 30


@dataclass
class _DoctorReport:
    # The roles that this machine was checked for. It has none if it is only a client.
    roles: list[str]
    machine: list[Finding]
    cluster: list[Finding]
    # A text for each part that could not be checked, with the reason.
    skipped: list[str]
    # The problems that --fix has fixed.
    fixed: list[str] = field(default_factory=list)
    # The paths through the WireGuard mesh, each with the node at which it starts.
    paths: list[tuple[str, PathData]] = field(default_factory=list)

    @property
    def is_ok(self) -> bool:
        findings = (*self.machine, *self.cluster)
        return not any(each.is_fatal or each.id.startswith(FAILED_CHECK) for each in findings)


def _machine_findings(
    purpose: MachinePurpose, cluster: ClusterChecks, *, wants_mirrors: bool
) -> list[Finding]:
    checks = Checks(quotes_errors=True)
    found: list[Finding] = []
    with checks.guard("this machine"):
        facts = local_facts(purpose)
        for name, check in _machine_checks(facts, purpose, cluster, wants_mirrors=wants_mirrors).items():
            with checks.guard(name):
                found += check()
    return [*found, *failed_check_findings(checks.failures, SEE_TRACEBACK)]


def _machine_checks(
    facts: MachineFacts, purpose: MachinePurpose, cluster: ClusterChecks, *, wants_mirrors: bool
) -> dict[str, Callable[[], Iterable[Finding]]]:
    from orchestra_agent.node.namespace_denial import try_namespaces

    checks = host_checks(facts, purpose)
    checks["namespaces"] = lambda: namespace_findings(purpose, try_namespaces)
    checks["rootless agents"] = lambda: rootless_findings(purpose)
    checks["the ingress proxy"] = lambda: route_findings(facts, purpose, has_routes=cluster.has_routes)
    if cluster.has_scrapers and purpose.kubelet_port.role in purpose.roles:
        checks["the kubelet's port"] = lambda: kubelet_port_findings(facts.firewalls, purpose.kubelet_port)
    if facts.is_in_mesh and purpose.has_pod_network:
        checks["WireGuard"] = lambda: implementation_findings(
            facts, has_wireguard_go=bool(find_wireguard_go())
        )
        checks["WireGuard's port"] = lambda: mesh_firewall_findings(facts)
    checks["restic"] = lambda: restic_findings(
        purpose,
        has_restic=bool(find_restic()),
        is_used_on_nodes=cluster.lacks_restic,
        is_used_on_masters=cluster.has_backup_setting,
    )
    if wants_mirrors or cluster.uses_mirrors or facts.has_mirrored_volumes:
        checks["DRBD"] = lambda: mirror_findings(facts, purpose)
    if (clock := cluster.clock) is not None:
        checks["the clock's offset"] = lambda: clock_skew_findings(
            facts, reference=clock, reference_name="the master's", is_master=MASTER in purpose.roles
        )
    return checks


def _apply_fixes(session: Session, findings: list[Finding]) -> tuple[list[str], bool]:
    """Applies the fixes of findings. Returns the problems that were fixed, and whether every fix worked."""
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


def _report_as_data(report: _DoctorReport) -> dict[str, object]:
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
        "paths": [{"node": node, **path} for node, path in report.paths],
    }


def _section_lines(title: str, findings: list[Finding], offers_fix: bool) -> list[str]:
    lines = [f"{title}:" if findings else f"{title}: no fault found"]
    for each in findings:
        lines.append(f"  {'FATAL  ' if each.is_fatal else 'warning'}  {each.problem}")
        lines += (f"             {line}" for line in each.details)
        offer = " (or use --fix)" if each.fix and offers_fix and "--fix" not in each.remedy else ""
        lines.append(f"           Remedy: {each.remedy}{offer}")
    return lines


def _report_as_text(session: Session, report: _DoctorReport, has_cluster: bool) -> str:
    lines = [f"Applied the fix for: {problem}" for problem in report.fixed]
    title = f"This machine, as {' and '.join(report.roles) or 'client'}"
    if IS_LINUX:
        lines += _section_lines(title, report.machine, offers_fix=not session.options.fix)
    if has_cluster:
        lines += _section_lines(f"The cluster at {session.settings.server}", report.cluster, offers_fix=False)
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
            roles=[], machine=[], cluster=worst_first(cluster.findings), skipped=[skipped, *cluster.skipped]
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
    # An invalid config file or a stopped daemon becomes a finding.
    purpose = MachinePurpose()
    setup_findings: list[Finding] = []
    checks = Checks(quotes_errors=True)
    with checks.guard("this machine's roles"):
        purpose, setup_findings = local_purpose()
    setup_findings += failed_check_findings(checks.failures, SEE_TRACEBACK)
    # Without a detected role or --role, a machine whose CLI is configured for an API server is taken for a
    # user's workstation, with no role. Any other may be about to join a cluster, so both roles are checked.
    default_roles = () if session.settings.is_server_configured else ROLES
    purpose = replace(purpose, roles=frozenset(options.role or purpose.roles or default_roles))
    found = _machine_findings(purpose, cluster, wants_mirrors=options.mirrored)
    fixed, all_fixed = _apply_fixes(session, found) if options.fix else ([], True)
    if fixed:
        found = _machine_findings(purpose, cluster, wants_mirrors=options.mirrored)
    skipped = ["the firewall and /etc/orchestra (they need root)"] if purpose.roles and os.geteuid() else []
    report = _DoctorReport(
        sorted(purpose.roles, reverse=True),
        worst_first([*setup_findings, *found]),
        worst_first(cluster.findings),
        [*skipped, *cluster.skipped],
        fixed,
    )
    return report, all_fixed


COMMANDS = (
    Command(
        "doctor",
        "Find problems of this machine and of the cluster, and suggest a remedy for each. The exit code is 1 "
        "if a check or a fix fails, or if a problem is fatal: the cluster cannot work until it is fixed.",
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
