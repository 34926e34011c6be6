"""Repeats the mission, and the tests that depend on cgroups, on a kernel with cgroup v2."""

import sys

import pytest

from scripts.installer.programs import ROOT
from scripts.virtual.guest_command import run_in_guest
from tests.integration.kernel.marks import ON_KERNEL
from tests.variants import exhaustive_except

pytestmark = ON_KERNEL

_LIMITS = "tests/integration/test_limits.py"
_RESIZE = "tests/conformance/test_sig_node_resize.py"
_SELECTIONS = {
    "mission": ["tests/mission"],
    "limits-pause-resize": [
        _LIMITS,
        # It unmounts a hierarchy of cgroup v1.
        f"--deselect={_LIMITS}::test_other_limits_hold_without_a_memory_controller",
        "tests/conformance/test_resources.py::test_who_takes_more_memory_than_its_limit_is_oom_killed",
        "tests/integration/features/compose/test_lifecycle.py::test_pause_and_signals_reach_one_container_of_a_pod",
        f"{_RESIZE}::test_resize_burstable_6_containers",
        f"{_RESIZE}::test_resize_below_the_memory_in_use_changes_nothing",
        f"{_RESIZE}::test_resize_pod_level_resources",
        # Pods without namespaces have the same cgroups.
        "-knot [host]",
    ],
}


# In CI, the mission runs on the machine's own kernel, and test_machines.py serves an application on this one.
@pytest.mark.parametrize("subject", exhaustive_except(["limits-pause-resize"], list(_SELECTIONS)))
def test_it_holds_under_cgroup_v2(subject, tmp_path, monkeypatch):
    monkeypatch.chdir(ROOT)
    # With CI set, a skipped test fails the run.
    pytest_words = [
        "env",
        "CI=true",
        sys.executable,
        "-m",
        "pytest",
        "-q",
        "--color=no",
        "-pno:cacheprovider",
    ]
    assert run_in_guest([*pytest_words, "--files-at-once=1", *_SELECTIONS[subject]], tmp_path) == 0
