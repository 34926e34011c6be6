"""Finds the kubeconfig files that kubectl reads.

Keep this module's imports few: they add to the start-up time of the command `orchestra up`.
"""

import contextlib
import os
from collections.abc import Mapping
from typing import Final

# This name in an entry's `extensions` marks it as written by Orchestra.
MARK_NAME: Final = "orchestra.dev"

_HOME_KUBECONFIG: Final = os.path.join("~", ".kube", "config")


def _named_paths(environment: Mapping[str, str]) -> list[str]:
    named = [each for each in environment.get("KUBECONFIG", "").split(os.pathsep) if each]
    return list(dict.fromkeys(named)) or [_HOME_KUBECONFIG]


def default_path(environment: Mapping[str, str]) -> str:
    """Returns the first file of KUBECONFIG that exists, or else its first file, or else ~/.kube/config."""
    named = _named_paths(environment)
    return next(filter(os.path.exists, named), named[0])


def paths_with_orchestra_entries(environment: Mapping[str, str]) -> list[str]:
    """Returns those of the files in KUBECONFIG and ~/.kube/config whose text contains MARK_NAME."""
    found = []
    for path in dict.fromkeys((*_named_paths(environment), _HOME_KUBECONFIG)):
        expanded = os.path.expanduser(path)
        # Only regular files, because reading a pipe could block. An unreadable file is skipped, since the
        # user's kubectl cannot use it either.
        if os.path.isfile(expanded):
            with contextlib.suppress(OSError), open(expanded, "rb") as file:
                if MARK_NAME.encode() in file.read():
                    found.append(path)
    return found
