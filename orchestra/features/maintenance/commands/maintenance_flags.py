"""The flags of `orchestra master` for unattended node reboots and pod rebalancing."""

from typing import Any

from orchestra.base.errors import UsageError
from orchestra.cli.flags import Flag
from orchestra.features.maintenance.control.settings import MaintenanceSettings

FLAGS = (
    Flag(
        "auto-reboot",
        "Drain and reboot nodes that have the file /run/reboot-required, one at a time.",
        type="bool",
    ),
    Flag(
        "reboot-window",
        'When --auto-reboot may act ("sat,sun 02:00-05:00 Europe/Berlin"; days and zone are optional; '
        "default: always).",
    ),
    Flag(
        "rebalance-interval",
        "Evict at most one pod in each such interval, to spread pods and load more evenly (default: 0, which "
        "means never).",
        type="duration",
    ),
)


def maintenance_settings(options: Any) -> MaintenanceSettings:
    """Returns the settings that these flags describe. Raises: UsageError."""
    if options.rebalance_interval and options.rebalance_interval < 1:
        raise UsageError("--rebalance-interval must be 0 or at least 1s, such as 5m")
    window = None
    if options.reboot_window:
        from orchestra.features.maintenance.control.windows import parse_window

        try:
            window = parse_window(options.reboot_window)
        except ValueError as error:
            raise UsageError(f"--reboot-window: {error}") from None
    return MaintenanceSettings(options.auto_reboot, window, options.rebalance_interval)
