"""Implements `orchestra compose version`. Scripts compare its output with versions of Docker Compose."""

import json
from typing import Final

from orchestra import __version__
from orchestra.cli.session import Session

# The release of Docker Compose with which the tests compare these commands.
COMPOSE_VERSION: Final = "5.5.1"


async def run_version(session: Session) -> int:
    session.reject_arguments()
    if session.options.short:
        session.print_line(COMPOSE_VERSION)
    elif session.options.format == "json":
        session.print_line(json.dumps({"version": f"v{COMPOSE_VERSION}"}, separators=(",", ":")))
    else:
        session.print_line(f"Docker Compose version v{COMPOSE_VERSION} (emulated by Orchestra {__version__})")
    return 0
