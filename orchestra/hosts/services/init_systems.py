"""Finds out what keeps services running on a machine."""

from orchestra.hosts.services.layout import Layout
from orchestra.hosts.services.service import Service
from orchestra.hosts.services.supervised import OpenRcService, SupervisedService
from orchestra.hosts.services.systemd import SystemdService


def service_of(layout: Layout) -> Service:
    """Returns the Service for the init system that booted the machine, not one that is merely installed."""
    # Source: sd_booted(3), openrc(8).
    if (layout.root / "run/systemd/system").is_dir():
        return SystemdService(layout)
    if (layout.root / "run/openrc/softlevel").exists():
        return OpenRcService(layout)
    return SupervisedService(layout)
