"""The check of a machine that needs restic for backups."""

from collections.abc import Iterator

from orchestra.base.system.host_programs import RESTIC_VERSION
from orchestra.features.backups.restic.locating import INSTALL_ADVICE
from orchestra.hosts.doctor.purpose import MachinePurpose
from orchestra.hosts.services.layout import AGENT, MASTER
from orchestra.objects.problems.problem import Problem, Severity


def restic_problems(
    purpose: MachinePurpose,
    *,
    has_restic: bool,
    is_used_on_nodes: bool,
    is_used_on_masters: bool = False,
) -> Iterator[Problem]:
    """Yields a problem if backups need restic on this machine, and it has none.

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
    yield Problem(
        "machine/restic",
        Severity.WARNING,
        f"restic {RESTIC_VERSION} is not installed, so {consequence}",
        INSTALL_ADVICE,
    )
