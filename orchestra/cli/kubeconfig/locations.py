"""Finds the kubeconfig files that kubectl reads.

Keep its imports few: `orchestra up`, which runs a local cluster, imports this module each time it starts.
"""

import contextlib
import os
from collections.abc import Mapping
from typing import Final

# An entry of a kubeconfig is a cluster, a user or a context. This name in an entry's `extensions` marks it as
# written by Orchestra.
MARK_NAME: Final = "orchestra.dev"


def _named_paths(environment: Mapping[str, str]) -> list[str]:
    named = [each for each in environment.get("KUBECONFIG", "").split(os.pathsep) if each]
    return list(dict.fromkeys(named)) or [os.path.join("~", ".kube", "config")]


def default_path(environment: Mapping[str, str]) -> str:
    """Returns the file whose entries take precedence in kubectl: the first of KUBECONFIG that exists."""
    named = _named_paths(environment)
    return next(filter(os.path.exists, named), named[0])


def paths_with_orchestra_entries(environment: Mapping[str, str]) -> list[str]:
    """Returns those of the files in KUBECONFIG and ~/.kube/config that may have entries from Orchestra."""
    found = []
    for path in dict.fromkeys((*_named_paths(environment), *_named_paths({}))):
        expanded = os.path.expanduser(path)
        # Only regular files, because reading a pipe could block. An unreadable file is skipped, since the
        # user's kubectl cannot use it either.
        if os.path.isfile(expanded):
            with contextlib.suppress(OSError), open(expanded, "rb") as file:
                if MARK_NAME.encode() in file.read():
                    found.append(path)
    return found
