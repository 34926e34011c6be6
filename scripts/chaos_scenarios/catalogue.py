"""Every scenario, by name."""

from scripts.chaos_scenarios import (
    agents,
    backups,
    disks,
    kills,
    members,
    partitions,
    pulls,
    reboots,
    registry,
    services,
    spawners,
)
from scripts.chaos_scenarios.half_dead import node_disks, proxies

_MODULES = (
    kills,
    partitions,
    pulls,
    disks,
    members,
    agents,
    backups,
    reboots,
    registry,
    services,
    spawners,
    node_disks,
    proxies,
)
SCENARIOS = {each.name: each for module in _MODULES for each in module.SCENARIOS}
