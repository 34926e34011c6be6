"""Limits that the node cannot enforce."""

import pytest

from orchestra_agent.node.limit_support import condition, not_enforced, remedy
from orchestra_agent.runtime.contract import ControlGroups, ResourceLimits

ON = "#subsys_name\thierarchy\tnum_cgroups\tenabled\ncpu\t0\t70\t1\nmemory\t0\t70\t1\npids\t0\t70\t1\n"
OFF = ON.replace("memory\t0\t70\t1", "memory\t0\t70\t0")
UNLISTED = ON.replace("memory\t0\t70\t1\n", "")
PI = "/boot/firmware/cmdline.txt"


@pytest.mark.parametrize(
    ("lacking", "controllers", "command_line", "file", "said"),
    [
        (["memory"], OFF, "console=tty1", PI, f"to the line in {PI}, and reboot"),
        (["memory"], OFF, "quiet", "", "to the kernel's command line, and reboot"),
        # The firmware adds the parameter; newer kernels do not list disabled controllers.
        (
            ["memory"],
            UNLISTED,
            "coherent_pool=1M cgroup_disable=memory console=tty1",
            PI,
            "cgroup_enable=memory",
        ),
        (["memory"], UNLISTED, "console=tty1", PI, "cgroup_enable=memory"),
        # The command line is not the cause.
        (["memory"], ON, "", PI, ""),
        (["memory"], UNLISTED, "cgroup_disable=cpu", "", ""),
        (["cpu"], OFF, "", PI, ""),
        ([], OFF, "", PI, ""),
    ],
)
def test_remedy_names_the_kernel_parameter(
    lacking: list[str], controllers: str, command_line: str, file: str, said: str
) -> None:
    found = remedy(lacking, controllers, command_line, file)
    assert said in found
    assert bool(said) == bool(found)


def test_limits_enforced_condition() -> None:
    assert condition(ControlGroups(2), "", 1).status == "True"
    found = condition(ControlGroups(2, "no memory controller", ("memory",)), "why", 1)
    assert (found.status, found.reason) == ("False", "MissingControllers")
    assert found.message.startswith("the kernel enforces no limits of memory: why; the node measures memory")
    found = condition(ControlGroups(0, "no control groups", ("cpu", "pids")), "why", 1)
    assert (found.reason, found.message) == (
        "NoControlGroups", "the kernel enforces no limits of cpu, pids: why"
    )  # fmt: skip


def test_limits_that_are_not_enforced() -> None:
    assert not_enforced(ResourceLimits(cpu_request=100), ["memory", "cpu", "pids"]) == []
    assert not_enforced(ResourceLimits(cpu_limit=100, memory=1), ["memory"]) == []
    assert not_enforced(ResourceLimits(cpu_limit=100, memory=1), []) == []
    assert not_enforced(ResourceLimits(cpu_limit=100, memory=1), ["memory", "cpu", "pids"]) == ["cpu"]
