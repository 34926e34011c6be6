"""Cgroups for a program that creates further ones below its own. They need root."""

import contextlib
import os
import secrets
from collections.abc import Iterator, Sequence
from pathlib import Path

from tests.waiting import until_blocking

_CGROUPS = Path("/sys/fs/cgroup")


def has_cgroup_v1() -> bool:
    return (_CGROUPS / "memory/tasks").exists()


@contextlib.contextmanager
def own_cgroups(prefix: str) -> Iterator[list[Path]]:
    """Makes a cgroup in each hierarchy, and removes it with all below it once their processes have ended."""
    name = f"{prefix}-{secrets.token_hex(4)}"
    made: list[Path] = []

    def remove() -> bool:
        for top in made:
            for each in sorted(top.glob("**/"), reverse=True):
                each.rmdir()
        return True

    try:
        for line in Path("/proc/self/cgroup").read_text().splitlines():
            _, controllers, path = line.split(":", 2)
            if controllers:
                own = _CGROUPS / controllers.removeprefix("name=") / path.lstrip("/")
                (own / name).mkdir()
                made.append(own / name)
                for setting in ("cpuset.cpus", "cpuset.mems") if controllers == "cpuset" else ():
                    (own / name / setting).write_text((own / setting).read_text())
            elif not has_cgroup_v1():
                # In v2, a child of a cgroup that has processes gets no controllers.
                (_CGROUPS / name).mkdir()
                made.append(_CGROUPS / name)
                # An agent stays below its own cgroup only if that has systemd's mark of delegation.
                os.setxattr(_CGROUPS / name, "user.delegate", b"1")
        yield made
    finally:
        until_blocking(remove, what=f"the processes of the cgroup {name} to end", retry_on=OSError)


def joining(cgroups: Sequence[Path]) -> list[str]:
    """Returns the words that, in front of a command, run it in these cgroups."""
    # In v2, an agent moves the processes of its cgroup into this child, and the parent then takes no more.
    targets = (each / "orchestra" if (each / "orchestra").exists() else each for each in cgroups)
    return ["sh", "-ec", "".join(f"echo $$ >{each}/cgroup.procs; " for each in targets) + 'exec "$@"', "sh"]
