"""Orchestra: a conformant Kubernetes in one Python package.

`orchestra.client` is the public API, and docs/development/architecture.md describes the other packages.
Importing this package sets defaults for the grpcio library, and keeps the module paths of earlier releases
importable (`orchestra.moved`).
"""

import os
import sys

from orchestra.moved import Finder

# This import hook resolves the old path of a module that has moved since an earlier release.
sys.meta_path.insert(0, Finder())

# grpcio reads these variables when it is imported, so they are set here. The user's own values take
# precedence. "native" makes grpcio resolve host names with getaddrinfo(), which can also find mDNS names such
# as raspberrypi.local.
os.environ.setdefault("GRPC_DNS_RESOLVER", "native")
# The log lines of grpcio's C core are not meant for users, and its fork hooks slow down the start of every
# subprocess.
os.environ.setdefault("GRPC_VERBOSITY", "NONE")
os.environ.setdefault("GRPC_ENABLE_FORK_SUPPORT", "false")

__version__ = "0.7.0.dev0"
