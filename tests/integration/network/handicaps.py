"""Prefixes of a command line that take something from the machine, for that command and its descendants."""

import os
import shutil
import sys

from tests.integration.network import as_nobody

_FILTER = """
import os, sys
from orchestra_agent.runtime.spawner.isolation import seccomp
from orchestra_agent.runtime.spawner.linux import syscalls
syscalls.forbid_new_privileges()
syscalls.filter_system_calls(seccomp.default_filter(os.uname().machine, 0, of_image={}))
os.execvp(sys.argv[1], sys.argv[1:])
"""
_PROGRAMS = [os.path.realpath(path) for path in map(shutil.which, ("nft", "slirp4netns")) if path]
_HIDE = "".join(f"mount --bind /dev/null {path} && " for path in _PROGRAMS)

NO_PROGRAMS = ("unshare", "--mount", "sh", "-c", f'{_HIDE}exec "$@"', "sh")
NOBODY = (sys.executable, as_nobody.__file__)
NO_NAMESPACES = (sys.executable, "-P", "-c", _FILTER.format(False))
# Docker's seccomp profile also keeps a process from borrowing another's sockets.
AS_IN_DOCKER = (sys.executable, "-P", "-c", _FILTER.format(True))
