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

_MODULES = (kills, partitions, pulls, disks, members, agents, backups, reboots, registry, services, spawners)
SCENARIOS = {each.name: each for module in _MODULES for each in module.SCENARIOS}
