"""Tells whether this machine runs a master or an agent as a system service."""

import os
from pathlib import Path

from orchestra.hosts.services.layout import ROLES, ServiceLayout


def installed_roles(root: Path = Path("/")) -> list[str]:
    """Returns "master", "agent" or both, if they start at boot. `root` is "/" except in tests."""
    layouts = (ServiceLayout(role, root) for role in ROLES)
    return [
        each.role for each in layouts if any(map(os.path.exists, (each.unit, each.init_script, each.cron)))
    ]
