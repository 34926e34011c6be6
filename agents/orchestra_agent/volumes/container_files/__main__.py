"""Usage: python -P -m orchestra_agent.volumes.container_files ROOT VERB ARGUMENT...

ROOT is JSON: the number of a descriptor of a running container's root, or the fields of `StoppedRoot`.
"""

import contextlib
import importlib
import json
import os
import sys
import tarfile
from typing import Final

from orchestra_agent.runtime.spawner.linux import syscalls
from orchestra_agent.volumes.container_files import roots
from orchestra_agent.volumes.container_files.archives import ContainerFiles, CopyFailure

# CAP_CHOWN, CAP_DAC_OVERRIDE, CAP_FOWNER and CAP_FSETID, which root has in a container by default.
_CAPABILITIES: Final = 0b11011


def _forbid_imports() -> None:
    """After the chroot, an import would run the container's code as the node's root (CVE-2019-14271)."""
    for compression in ("zlib", "bz2", "lzma"):
        with contextlib.suppress(ImportError):
            importlib.import_module(compression)

    def refuse(event: str, arguments: tuple[object, ...]) -> None:
        # The event is raised only for a module that is not loaded yet.
        if event == "import":
            raise ImportError(f"{arguments[0]} cannot be imported inside a container")

    sys.addaudithook(refuse)


def _copy(root: int | list[object], arguments: list[str]) -> None:
    _forbid_imports()
    if isinstance(root, int):
        roots.enter_running(root)
        files = ContainerFiles(())
    else:
        stopped = roots.StoppedRoot._make(root)
        roots.enter_stopped(stopped)
        files = ContainerFiles(stopped.unavailable)
    syscalls.set_capabilities(_CAPABILITIES)
    os.umask(0o022)
    match arguments:
        case ["get", path, "links" | "follow" as links, "any" | "directory" | "file" as required]:
            files.pack(path, sys.stdout.buffer, follows_link=links == "follow", required=required)
        case ["put", path, name, "directory" | "file" as kind] if "/" not in name:
            files.put(path, name, sys.stdin.buffer, is_directory=kind == "directory")
        case ["extract", path]:
            files.extract(path, sys.stdin.buffer)
        case _:
            raise CopyFailure("this node's agent does not know these arguments")


def main() -> int:
    try:
        _copy(json.loads(sys.argv[1]), sys.argv[2:])
    except OSError as error:
        why = error.strerror or str(error)
        print(f"{error.filename}: {why}" if error.filename else why, file=sys.stderr)
    except tarfile.TarError as error:
        print(f"the data is not a complete tar archive: {error}", file=sys.stderr)
    except CopyFailure as error:
        print(error, file=sys.stderr)
    else:
        return 0
    return 1


if __name__ == "__main__":
    sys.exit(main())
