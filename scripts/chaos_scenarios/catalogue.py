"""Every scenario, by name."""

from scripts.chaos_scenarios import (
    absent_agents,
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
from scripts.chaos_scenarios.trial import Scenario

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
SCENARIOS: dict[str, Scenario | absent_agents.AbsentAgents] = {
    **{each.name: each for module in _MODULES for each in module.SCENARIOS},
    **{each.name: each for each in absent_agents.SCENARIOS},
}
