"""Runs an agent whose join string does not exist yet, so that its imports overlap with the masters' start.

Its first argument is the file in which the string will appear. The others are those of `orchestra`.
"""

import select
import sys
from importlib import import_module
from pathlib import Path
from typing import Final

from orchestra.cli.main import main

# What a new agent imports before it is ready.
_MODULES: Final = ("orchestra.cli.daemons.agent", "orchestra_agent.main", "uvloop")
_POLL_SECONDS: Final = 0.01

if __name__ == "__main__":
    for module in _MODULES:
        import_module(module)
    join_file = Path(sys.argv.pop(1))
    while not join_file.exists():
        # Standard input ends with the test.
        if select.select([0], [], [], _POLL_SECONDS)[0]:
            sys.exit(1)
    sys.argv += ["--join", join_file.read_text()]
    sys.exit(main())
