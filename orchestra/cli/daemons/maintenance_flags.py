"""The flags of `orchestra master` for unattended reboots and rebalancing."""

from typing import Any

from orchestra.base.errors import UsageError
from orchestra.cli.flags import Flag
from orchestra.master.settings import MaintenanceSettings
from orchestra.objects.nodes.windows import parse_window

FLAGS = (
    Flag("auto-reboot", "Reboot nodes that have /run/reboot-required, one at a time.", shape="bool"),
    Flag(
        "reboot-window",
        'When --auto-reboot may act ("sat,sun 02:00-05:00 Europe/Berlin"; days and zone are optional; '
        "default: always).",
    ),
    Flag(
        "rebalance-interval",
        "Move one pod this often, while another node suits one better; 0: never.",
        shape="duration",
    ),
)


def maintenance_of(options: Any) -> MaintenanceSettings:
    """Returns the settings that these flags describe, and raises UsageError for a wrong one."""
    if options.rebalance_interval and options.rebalance_interval < 1:
        raise UsageError("--rebalance-interval must be 0 or at least 1s, such as 5m")
    try:
        window = parse_window(options.reboot_window) if options.reboot_window else None
    except ValueError as error:
        raise UsageError(f"--reboot-window: {error}") from None
    return MaintenanceSettings(options.auto_reboot, window, options.rebalance_interval)
