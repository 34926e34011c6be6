"""Lists what a confined pod sees of its node when it has no image: programs, libraries, and their settings.

The list allows, and all else is hidden, because nobody can list where a machine's owner keeps secrets.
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
# Patterns. /etc/ssl and /etc/pki also have private keys.
_IN_ETC: Final = (
    "alternatives", "ca-certificates", "crypto-policies", "debian_version", "fonts", "gai.conf", "group",
    "host.conf", "inputrc", "java-*", "ld-musl-*.path", "ld.so.cache", "ld.so.conf", "ld.so.conf.d",
    "locale.alias", "localtime", "mime.types", "nsswitch.conf", "os-release", "passwd", "pki/ca-trust",
    "pki/tls/cert.pem", "pki/tls/certs", "pki/tls/openssl.cnf", "protocols", "python3", "python3.*",
    "services", "shells", "ssl/cert.pem", "ssl/certs", "ssl/openssl.cnf", "terminfo", "timezone",
)  # fmt: skip
# Only these: a virtual environment may have been made in a home or a project's folder.
_BELOW_PYTHON: Final = ("bin", "lib", "lib64", "pyvenv.cfg")


def shown_paths() -> tuple[str, ...]:
    """The files, folders and links that exist now. None is below another."""
    paths = [f"{prefix}/{name}" for prefix in _PREFIXES for name in _BELOW_PREFIX]
    paths += [path for name in _IN_ETC for path in glob.glob(f"/etc/{name}")]
    # The Python that runs Orchestra is first in a container's PATH if it is in the agent's.
    pythons = {sys.prefix, sys.base_prefix}
    paths += [
        f"{prefix}/{name}"
        for prefix in pythons | set(map(os.path.realpath, pythons))
        for name in _BELOW_PYTHON
    ]
    paths += [*orchestra.__path__, *orchestra_agent.__path__, str(Path(google.protobuf.__file__).parents[2])]
    found = set(filter(os.path.lexists, map(os.path.normpath, paths)))
    return tuple(sorted(path for path in found if found.isdisjoint(map(str, Path(path).parents))))
