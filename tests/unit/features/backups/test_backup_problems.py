"""What `orchestra doctor` says about scheduled backups and restic."""

import pytest

from orchestra.features.backups.hosts.checks import restic_problems
from orchestra.hosts.doctor.purpose import MachinePurpose


@pytest.mark.parametrize(
    ("role", "flags", "has_restic", "is_used_on_nodes", "said"),
    [
        ("master", {"backup-password-file": "/p"}, False, False, "while this master leads"),
        ("master", {"backup-password-file": "/p"}, True, True, ""),
        ("master", {"backup-volumes": True}, False, True, ""),
        ("agent", {}, False, True, "the volumes of this node"),
        ("agent", {}, False, False, ""),
    ],
)
def test_restic_is_missed_only_where_backups_need_it(role, flags, has_restic, is_used_on_nodes, said):
    purpose = MachinePurpose(frozenset([role]), flags={role: flags})
    found = restic_problems(purpose, has_restic=has_restic, is_used_on_nodes=is_used_on_nodes)
    assert [said in each.cause and "copy restic 0.18" in each.remedy for each in found] == (
        [True] if said else []
    )
