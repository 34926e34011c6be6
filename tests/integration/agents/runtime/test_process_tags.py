"""Real processes are found and killed by their tags."""

import resource
import signal
import subprocess

from orchestra_agent.runtime.spawner.linux import process_tags


def test_only_tagged_processes_are_found_and_killed() -> None:
    node = process_tags.new_node_tag()
    tag = node << process_tags.COUNTER_BITS | 7
    worn = {
        "new": process_tags.limits_of(tag),
        "old": (tag, tag),
        "next": process_tags.limits_of(tag + 1),
        "else": None,
    }
    found = {name: subprocess.Popen(["sleep", "1000"]) for name in worn}
    for name, limits in worn.items():
        if limits is not None:
            resource.prlimit(found[name].pid, process_tags.RLIMIT_LOCKS, limits)
    try:
        pids = {name: process.pid for name, process in found.items()}
        assert sorted(process_tags.members(tag)) == sorted([pids["new"], pids["old"]])
        assert sorted(process_tags.leftovers(node)) == sorted([pids["new"], pids["old"], pids["next"]])
        for pid in pids.values():
            process_tags.kill(pid, tag)
        assert {found[name].wait() for name in ("new", "old")} == {-signal.SIGKILL}
        assert process_tags.leftovers(node) == [pids["next"]]
        process_tags.kill(pids["next"], node)
        assert found["next"].wait() == -signal.SIGKILL
        assert found["else"].poll() is None
    finally:
        for process in found.values():
            process.kill()
            process.wait()
