"""Runs `python -m orchestra`, and starts an installation from a wheel or a checkout.

    sudo python3 orchestra_cluster-VERSION-py3-none-any.whl/orchestra install
    sudo python3 orchestra install      # in a checkout

Python can run a folder that has this file, also inside a zip archive such as a wheel. This file uses only
syntax that old Pythons parse, so that they get a clear error.
"""

import os
import sys
from pathlib import Path

_OLDEST_PYTHON = (3, 9)

if __name__ == "__main__":
    if __package__:
        from orchestra.cli.entry import main

        sys.exit(main())
    if sys.version_info < _OLDEST_PYTHON:
        sys.exit("error: this command needs Python 3.9 or newer. `orchestra fleet up` needs none on the host")
    if not sys.flags.dont_write_bytecode:
        # In a checkout, the imports below would leave files that belong to root.
        os.execv(sys.executable, [sys.executable, "-B", *sys.argv])
    source = Path(__file__).resolve().parents[1]
    sys.path[0] = str(source)
    from orchestra import bootstrap

    sys.exit(bootstrap.main(source, sys.argv[1:]))
