"""The settings of unattended reboots and of rebalancing."""

from dataclasses import dataclass
from typing import TYPE_CHECKING

if TYPE_CHECKING:
    from orchestra.features.maintenance.control.windows import Window


@dataclass(frozen=True, slots=True)
class MaintenanceSettings:
    """The automatic maintenance of nodes that the leader performs."""

    # Whether nodes that need a reboot are rebooted automatically.
    auto_reboot: bool = False
    # When automatic reboots may start. None means at any time.
    reboot_window: "Window | None" = None
    # How often pods are rebalanced between nodes, or 0 for never.
    rebalance_seconds: float = 0
