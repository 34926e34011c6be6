"""Pure functions that tell a fleet's hosts by what is installed on them, whatever address leads there."""

from collections.abc import Sequence
from dataclasses import replace

from orchestra.hosts.fleet.inventory.files import Host
from orchestra.hosts.fleet.plans import OWN_FLAGS, Installed, Settings
from orchestra.hosts.services.layout import AGENT, DATA_DIRS, MASTER


def former_places(names: Sequence[str], found: Sequence[str]) -> dict[int, int]:
    """Maps each host that answers as another one of the fleet to that other, both by their position.

    `names` are the hosts' names in the inventory, and `found` those installed there, or "" where a host has
    none or does not answer. A host that answers under its own name keeps it.
    """
    vacated = {name: at for at, name in enumerate(names) if name and found[at] != name}
    return {at: vacated.pop(name) for at, name in enumerate(found) if name in vacated}


def at_place(host: Host, place: Host) -> Host:
    """Returns a host with its name, roles and settings, as it is reached at another place."""
    options = place.ssh_options or host.ssh_options
    return replace(
        host, target=place.target, port=place.port, user=place.user or host.user, ssh_options=options
    )


def with_installed_settings(host: Host, installed: Installed) -> Host:
    """Returns a host of which only the address was given, with the settings that it runs with."""
    settings = installed.settings
    address = str(settings.get(AGENT, {}).get("address", ""))
    return replace(
        host,
        address=host.address or address,
        master=_chosen(MASTER, settings[MASTER]) if MASTER in settings else host.master,
        agent=_chosen(AGENT, settings[AGENT]) if AGENT in settings else host.agent,
    )


def _chosen(role: str, settings: Settings) -> Settings:
    return {
        flag: value
        for flag, value in settings.items()
        if flag not in OWN_FLAGS[role] and (flag, value) != ("data-dir", DATA_DIRS[role])
    }
