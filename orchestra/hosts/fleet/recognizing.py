"""Pure functions that recognize a host by what is installed on it, for `orchestra fleet up`.

The user's computer saves a list of the fleet's hosts, each with its SSH target. But a host may since have got
another address, or may have been installed from another computer. Its configuration files still have its node
name and its settings.
"""

from collections.abc import Sequence
from dataclasses import replace

from orchestra.hosts.fleet.inventory.hosts import InventoryHost
from orchestra.hosts.fleet.plans import MANAGED_FLAGS, PUBLIC_ADDRESS, Installation, Settings
from orchestra.hosts.services.layout import AGENT, DATA_DIRS, MASTER


def find_moved_hosts(saved_names: Sequence[str], installed_names: Sequence[str]) -> dict[int, int]:
    """Finds the hosts that are now reached at another SSH target. Returns {new index: old index}.

    `saved_names[i]` is the node name that the saved list has for SSH target number i. `installed_names[i]` is
    the node name found at that target now, or "" if Orchestra is not installed there or SSH fails.

    For example, ["a", "b"] and ["", "a"] give {1: 0}: host "a" has moved from target 0 to target 1. A host
    that is still found at its saved target has not moved, even if another target has its name too.
    """
    vacated = {
        name: index for index, name in enumerate(saved_names) if name and installed_names[index] != name
    }
    return {index: vacated.pop(name) for index, name in enumerate(installed_names) if name in vacated}


def with_ssh_target(host: InventoryHost, reached_as: InventoryHost) -> InventoryHost:
    """Returns `host` with its own name, roles and settings, but with the SSH target of `reached_as`."""
    return replace(
        host,
        target=reached_as.target,
        port=reached_as.port,
        user=reached_as.user or host.user,
        ssh_options=reached_as.ssh_options or host.ssh_options,
    )


def with_installed_settings(host: InventoryHost, installed: Installation) -> InventoryHost:
    """Returns `host` with the settings that were found in its configuration files (`installed`).

    It is for a host that the user named on the command line, and that the saved list lacks.
    """
    settings = installed.settings
    address = str(settings.get(AGENT, {}).get("address", ""))
    if AGENT in settings and installed.detected_address:
        # The fleet has detected that address, and follows its changes.
        flags = {flag: value for flag, value in settings[AGENT].items() if flag != PUBLIC_ADDRESS}
        settings = {**settings, AGENT: flags}
    return replace(
        host,
        address=host.address or address,
        master=_user_settings(MASTER, settings[MASTER]) if MASTER in settings else host.master,
        agent=_user_settings(AGENT, settings[AGENT]) if AGENT in settings else host.agent,
    )


def _user_settings(role: str, settings: Settings) -> Settings:
    """Returns the settings that came from a user.

    It leaves out the flags that `orchestra fleet` controls (MANAGED_FLAGS), and the default data directory.
    """
    return {
        flag: value
        for flag, value in settings.items()
        if flag not in MANAGED_FLAGS[role] and (flag, value) != ("data-dir", DATA_DIRS[role])
    }
