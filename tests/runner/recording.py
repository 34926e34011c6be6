"""Gives each file of tests its own record of the statements that ran, during `./scripts/test --record`.

The probes of `scripts/testing/probes.py` write to one fixed path. A worker mounts a file of its own over that path,
so every process that it starts records there, whatever its environment and its user.
"""

import builtins
import mmap
import os
from pathlib import Path
from urllib.parse import quote

from orchestra_agent.runtime.spawner.linux import syscalls
from scripts.testing.probes import HITS_FILE, HITS_OF_TESTS, variable_for


def is_on(root: Path) -> bool:
    """Returns whether the checkout has probes."""
    return (root / HITS_FILE).exists()


def begin(root: Path, test_file: str) -> None:
    """Makes this process and its future children record for one file of tests, if the checkout has probes."""
    if not is_on(root):
        return
    shared = root / HITS_FILE
    own = root / HITS_OF_TESTS / quote(test_file, safe="")
    with own.open("a+b") as file:
        file.truncate(shared.stat().st_size)
        os.fchmod(file.fileno(), 0o666)
        setattr(builtins, variable_for(shared), mmap.mmap(file.fileno(), 0))
    # Some workers have no mount namespace yet.
    syscalls.unshare(syscalls.CLONE_NEWNS)
    syscalls.mount("", "/", "", syscalls.MS_SLAVE | syscalls.MS_REC)
    syscalls.mount(str(own), str(shared), "", syscalls.MS_BIND)
