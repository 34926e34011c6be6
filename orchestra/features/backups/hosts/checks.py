"""The checks of scheduled backups, and of a machine that needs restic for them."""

from collections.abc import Iterator

from orchestra.base.system.host_programs import RESTIC_VERSION
from orchestra.features.backups.restic.locating import INSTALL_ADVICE
from orchestra.hosts.doctor.purpose import MachinePurpose
from orchestra.hosts.services.layout import AGENT, MASTER
from orchestra.objects.findings.finding import Finding
from orchestra.pb.ledger_v1_pb2 import Problem


def finding_of(problem: Problem) -> Finding:
    """Converts a problem that the leader reports."""
    text, remedy = (each[:1].lower() + each[1:].removesuffix(".") for each in (problem.text, problem.remedy))
    return Finding(text, remedy, is_fatal=False)


def restic_findings(
    purpose: MachinePurpose,
    *,
    has_restic: bool,
    is_used_on_nodes: bool,
    is_used_on_masters: bool = False,
) -> Iterator[Finding]:
    """Yields a finding if backups need restic on this machine, and it has none.

    `is_used_on_nodes` means that the cluster's backups run restic on the nodes, and `is_used_on_masters`
    that they do on each leader, whatever its flags are.
    """
    if has_restic:
        return
    if purpose.flag(MASTER, "backup-password-file") or (is_used_on_masters and MASTER in purpose.roles):
        consequence = "backups lack the keys and the volumes while this master leads"
    elif is_used_on_nodes and AGENT in purpose.roles:
        consequence = "backups lack the volumes of this node"
    else:
        return
    yield Finding(
        f"restic {RESTIC_VERSION} is not installed, so {consequence}", INSTALL_ADVICE, is_fatal=False
    )
