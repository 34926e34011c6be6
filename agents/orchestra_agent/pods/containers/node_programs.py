"""An allowlist of the node's programs, libraries and configuration files, for containers without an image.

Such a container is restricted to these paths if its pod's namespace enforces the Pod Security level baseline
or restricted, or if it is the proxy. This is an allowlist, because it is impossible to list all places where
a machine's owner may keep secrets.
"""

import glob
import os
import sys
from pathlib import Path
from typing import Final

import google.protobuf

import orchestra
import orchestra_agent

_PREFIXES: Final = ("", "/usr", "/usr/local")
_BELOW_PREFIX: Final = ("bin", "sbin", "lib", "lib32", "lib64", "libexec", "include", "share")
# Glob patterns below /etc. Only parts of /etc/ssl and /etc/pki are listed, because they also hold private
# keys.
_IN_ETC: Final = (
    "alternatives", "ca-certificates", "crypto-policies", "debian_version", "fonts", "gai.conf", "group",
    "host.conf", "inputrc", "java-*", "ld-musl-*.path", "ld.so.cache", "ld.so.conf", "ld.so.conf.d",
    "locale.alias", "localtime", "mime.types", "nsswitch.conf", "os-release", "passwd", "pki/ca-trust",
    "pki/tls/cert.pem", "pki/tls/certs", "pki/tls/openssl.cnf", "protocols", "python3", "python3.*",
    "services", "shells", "ssl/cert.pem", "ssl/certs", "ssl/openssl.cnf", "terminfo", "timezone",
)  # fmt: skip
# The visible entries of a Python installation's directory. The rest is hidden, because that directory may be
# a user's home, as after `python -m venv ~`.
_BELOW_PYTHON: Final = ("bin", "lib", "lib64", "pyvenv.cfg")


def visible_paths() -> tuple[str, ...]:
    """Returns the allowed paths that exist on the node now, omitting those below another returned path."""
    paths = [f"{prefix}/{name}" for prefix in _PREFIXES for name in _BELOW_PREFIX]
    paths += [path for name in _IN_ETC for path in glob.glob(f"/etc/{name}")]
    # A container inherits the agent's PATH, so its `python3` may be the Python that runs Orchestra.
    pythons = {sys.prefix, sys.base_prefix}
    paths += [
        f"{prefix}/{name}"
        for prefix in pythons | set(map(os.path.realpath, pythons))
        for name in _BELOW_PYTHON
    ]
    protobuf_site_packages = str(Path(google.protobuf.__file__).parents[2])
    paths += [*orchestra.__path__, *orchestra_agent.__path__, protobuf_site_packages]
    existing = set(filter(os.path.lexists, map(os.path.normpath, paths)))
    return tuple(sorted(path for path in existing if existing.isdisjoint(map(str, Path(path).parents))))
