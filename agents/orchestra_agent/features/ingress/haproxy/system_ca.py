"""Finds the node's trusted CA certificates, with which the ingress proxy can verify a backend.

The configuration names them by a symbolic link. `checks.py` runs HAProxy outside its pod. It must not accept
a file that the pod cannot read, because the whole configuration would then fail to load.
"""

import stat
from collections.abc import Sequence
from pathlib import Path
from typing import Final

# The file with the node's trusted CA certificates on Debian and Alpine, on Red Hat, and on others.
# HAProxy 2.4 cannot find it by itself.
_SYSTEM_BUNDLES: Final = (
    "/etc/ssl/certs/ca-certificates.crt",
    "/etc/pki/tls/certs/ca-bundle.crt",
    "/etc/ssl/cert.pem",
)
# The places to which such a file may be a symbolic link, since the proxy's pod has them too.
_VISIBLE_IN_POD: Final = (
    *_SYSTEM_BUNDLES,
    "/etc/ssl/certs/",
    "/etc/ca-certificates/",
    "/etc/pki/ca-trust/",
    "/usr/share/",
)
NO_SYSTEM_BUNDLE: Final = (
    f"the proxy can read none of the node's CA bundles ({', '.join(_SYSTEM_BUNDLES)}). Give the route a CA "
    "of its own, or install the package ca-certificates and restart the node's agent"
)


def system_bundle(candidates: Sequence[str] = _SYSTEM_BUNDLES) -> Path | None:
    """Returns the first of these files that the proxy's pod can read, or None. Raises: OSError."""
    for path in map(Path, candidates):
        is_readable = path.is_file() and path.stat().st_mode & stat.S_IROTH
        if is_readable and str(path.resolve()).startswith(_VISIBLE_IN_POD):
            return path
    return None
