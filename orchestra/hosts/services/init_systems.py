"""Detects the machine's init system, so that `orchestra service` can manage a master or an agent with it.

Where neither systemd nor OpenRC runs, Orchestra's own supervisor process takes their place.
"""

from orchestra.hosts.services.layout import ServiceLayout
from orchestra.hosts.services.service import SystemService
from orchestra.hosts.services.supervised import OpenRcService, SupervisedService
from orchestra.hosts.services.systemd import SystemdService


def detect_service(layout: ServiceLayout) -> SystemService:
    """Returns the service implementation for the init system that has booted the machine.

    An init system that is merely installed does not count.
    """
    # Source: sd_booted(3), openrc(8).
    if (layout.root / "run/systemd/system").is_dir():
        return SystemdService(layout)
    if (layout.root / "run/openrc/softlevel").exists():
        return OpenRcService(layout)
    return SupervisedService(layout)
