"""The exact Python, libraries and restic that an installed node gets. `./scripts/lock` writes the lists.

- `python.txt` has a line `ARCHITECTURE PATH SHA256` for each conda-forge package of the interpreter.
- `restic.txt` has such a line for each architecture for which conda-forge has the tested restic.
- `libraries.txt` is a constraints file for pip.

`orchestra/bootstrap.py` uses this package before anything is installed. So it must run on Python 3.9, and
imports nothing else of Orchestra.
"""

from __future__ import annotations

from pathlib import Path
from typing import Final

PYTHON_FILE: Final = "orchestra/locked/python.txt"
RESTIC_FILE: Final = "orchestra/locked/restic.txt"
LIBRARIES_FILE: Final = "orchestra/locked/libraries.txt"
# A node gets this library only if `has_binary_builds`, whatever the package requires.
RE2: Final = "google-re2"
# Where distributions keep their CA certificates. The locked Python uses the last of these that exists.
AUTHORITY_FILES: Final = (
    "/etc/ssl/ca-bundle.pem",
    "/etc/pki/tls/certs/ca-bundle.crt",
    "/etc/ssl/certs/ca-certificates.crt",
    "/etc/pki/ca-trust/extracted/pem/tls-ca-bundle.pem",
)


def has_binary_builds(arch: str, libc: str, libc_version: tuple[int, ...]) -> bool:
    """Whether the locked Python and RE2 exist for programs of this architecture.

    Environment markers (PEP 508) cannot express this: they know only the kernel's architecture, and no libc.
    """
    # conda's Python lacks os.memfd_create, so Orchestra calls glibc's function, which was added in 2.27.
    return arch in ("x86_64", "aarch64") and libc == "glibc" and libc_version >= (2, 27)


def rows(text: str) -> list[list[str]]:
    """Returns the words of each line of a list, without comments."""
    return [line.split() for line in text.splitlines() if line.strip() and not line.startswith("#")]


def read_own(name: str) -> str:
    """Returns one of the running Orchestra's lists, also from inside a wheel."""
    from pkgutil import get_data

    return (get_data(__name__, Path(name).name) or b"").decode()
