"""Finds the Docker options that the Pod Security levels forbid.

Admission checks them, and the agent checks again, for static pods and for pods that predate a check.
"""

from collections.abc import Iterator
from typing import Final

from orchestra.objects.pods.docker_options import UNLIMITED, ContainerOptions
from orchestra.objects.pods.isolation import SAFE_SYSCTLS

# The highest hard limits that the level baseline allows. They are the kernel's defaults. A higher one lets a
# container take CPU time or kernel memory from other pods. The defaults of the other ulimits depend on the
# node, so there the agent refuses to raise them.
_ULIMITS_MAX: Final = {"memlock": 8 << 20, "msgqueue": 819_200, "nice": 0, "nofile": 1 << 20, "rtprio": 0}


def forbidden_by_baseline(
    options: ContainerOptions, safe_sysctls: frozenset[str] = SAFE_SYSCTLS
) -> Iterator[str]:
    """Yields each option of one container that needs the level privileged."""
    if options.get("devices"):
        yield "devices"
    if options.get("deviceCgroupRules"):
        yield "deviceCgroupRules"
    if options.get("cdiDevices"):
        yield "cdiDevices"
    if options.get("hostUts"):
        yield "hostUts"
    for name in options.get("sysctls", {}):
        if name not in safe_sysctls:
            yield f"the sysctl {name}"
    for name, (_soft, hard) in options.get("ulimits", {}).items():
        if name in _ULIMITS_MAX and (hard == UNLIMITED or hard > _ULIMITS_MAX[name]):
            yield f"the ulimit {name} above {_ULIMITS_MAX[name]}"
    if options.get("oomScoreAdj", 0) < 0:
        yield "a negative oomScoreAdj"


def asks_for_root(options: ContainerOptions) -> bool:
    """Whether the option `user` names root, which the level restricted forbids.

    Another name may stand for uid 0 too. The agent refuses every name under runAsNonRoot, which that level
    requires.
    """
    if not options.get("user"):
        return False
    user = options["user"].partition(":")[0]
    return user in ("", "root") or (user.isdecimal() and int(user) == 0)
