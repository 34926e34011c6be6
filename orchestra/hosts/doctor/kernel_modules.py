"""Keeps a node's kernel modules through kernel updates.

Ubuntu packages rare modules separately, with one linux-modules-extra for each kernel version. A later kernel
gets them only if a meta-package depends on them. Source: the control files of Ubuntu's linux-meta packages.
"""

import re
import shlex
from collections.abc import Collection, Iterator
from typing import Final

from orchestra.hosts.doctor.facts import MachineFacts
from orchestra.objects.problems.problem import Problem, Severity

_EXTRA: Final = "linux-modules-extra-"
# Maps a meta-package of the kernel to that of its extra modules. The rest of the name, such as -hwe-24.04 or
# -lts-22.04, is the same. Those of other flavours, such as generic, depend on the extra modules themselves.
_EXTRA_META_PACKAGES: Final = {
    "linux-image-virtual": "linux-image-extra-virtual",
    **{f"linux-image-{each}": f"{_EXTRA}{each}" for each in ("aws", "azure", "gcp", "gke", "raspi")},
}


def _flavour(kernel: str) -> str:
    return re.split(r"[-.]", kernel)[-1]


def _newest_kernel(facts: MachineFacts) -> str:
    """Returns the newest installed kernel of the running one's flavour, which the next boot will run."""
    kernels = [each for each in facts.kernel_modules if _flavour(each) == _flavour(facts.kernel)]
    return max([facts.kernel, *kernels], key=lambda each: [*map(int, re.findall(r"\d+", each))])


def _missing_meta_packages(facts: MachineFacts) -> list[str]:
    """Returns the packages that have to be installed for later kernels to get their extra modules."""
    packages = facts.kernel_packages
    if any(f"{_EXTRA}{_newest_kernel(facts)}" in depends for depends in packages.values()):
        return []
    return [
        name.replace(image, extra)
        for name in sorted(packages)
        for image, extra in _EXTRA_META_PACKAGES.items()
        if f"{name}-".startswith(f"{image}-") and name.replace(image, extra) not in packages
    ]


def extra_modules_problem(facts: MachineFacts, cause: str, *, kernel: str, otherwise: str) -> Problem:
    """Returns a problem that installs Ubuntu's extra modules for `kernel`, and for all later kernels.

    `otherwise` is the remedy on other distributions.
    """
    if "ubuntu" not in facts.distributions:
        return Problem("machine/kernel-modules", Severity.WARNING, cause, otherwise)
    # Two commands, because the archive drops the packages of old kernels, and apt would then install nothing.
    steps = [
        f"apt-get install -y --no-install-recommends {shlex.join(packages)}"
        for packages in (_missing_meta_packages(facts), [f"{_EXTRA}{kernel}"])
        if packages
    ]
    command = " && ".join(["apt-get update", *steps])
    fix = f"export DEBIAN_FRONTEND=noninteractive; {command}"
    return Problem("machine/kernel-modules", Severity.WARNING, cause, f"run `{command}`", fix=fix)


def next_kernel_problems(facts: MachineFacts, modules: Collection[str], user: str) -> Iterator[Problem]:
    """Yields a problem if the next boot loses one of these modules. `user` names what needs them."""
    newest = _newest_kernel(facts)
    present = facts.kernel_modules.get(facts.kernel, frozenset()).intersection(modules)
    if lost := sorted(present - facts.kernel_modules.get(newest, frozenset())):
        cause = (
            f"the newest installed kernel, {newest}, lacks {', '.join(lost)}, "
            f"so {user} will stop working at the next boot"
        )
        otherwise = "install that kernel's remaining modules before you reboot, or keep booting this kernel"
        yield extra_modules_problem(facts, cause, kernel=newest, otherwise=otherwise)


def kernel_update_problems(facts: MachineFacts, user: str) -> Iterator[Problem]:
    """Yields a problem if Ubuntu's extra modules are installed only for the present kernels."""
    newest = _newest_kernel(facts)
    if f"{_EXTRA}{newest}" in facts.kernel_packages and _missing_meta_packages(facts):
        cause = f"the next kernel update will come without the extra modules that {user} need"
        yield extra_modules_problem(facts, cause, kernel=newest, otherwise="install their meta-package")
