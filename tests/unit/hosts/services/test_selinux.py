"""Which SELinux domain a master or an agent chooses. The row `selinux` of `./scripts/systems` tests the move."""

import pytest

from orchestra.base.system.selinux import suitable_context


@pytest.mark.parametrize(
    ("current", "suitable"),
    [
        ("system_u:system_r:init_t:s0\0", "system_u:system_r:unconfined_t:s0"),
        ("system_u:system_r:initrc_t:s0-s0:c0.c1023\0", "system_u:system_r:unconfined_t:s0-s0:c0.c1023"),
        ("system_u:system_r:initrc_t\0", "system_u:system_r:unconfined_t"),
        ("system_u:system_r:unconfined_t:s0\0", ""),
        ("system_u:system_r:unconfined_service_t:s0\0", ""),
        # An administrator's own policy for Orchestra.
        ("system_u:system_r:orchestra_t:s0\0", ""),
        # No policy is loaded.
        ("kernel\0", ""),
    ],
)
def test_only_the_domains_of_systemd_are_left(current: str, suitable: str) -> None:
    assert suitable_context(current) == suitable
