"""The search for leftovers finds each kind, and nothing of other processes."""

import subprocess

from scripts.harness.own_network import may_enter_namespaces
from tests.integration.testing.leftovers import enclosure

_AS_ANYBODY = "mkdir $TMPDIR/folder; cd $TMPDIR/folder; setsid env -i sleep 1000 &"
_AS_ROOT = """
ip link add forgotten type bridge
nft add table ip forgotten
touch $TMPDIR/network; unshare --net=$TMPDIR/network true
own=$(grep -m 1 -e :pids: -e ^0:: /proc/self/cgroup)
mkdir /sys/fs/cgroup/$(echo $own | cut -d: -f2)$(echo $own | cut -d: -f3)/forgotten
"""


def test_a_tidy_command_leaves_nothing(tmp_path):
    with enclosure(tmp_path) as place, subprocess.Popen(["cat"], stdin=subprocess.PIPE):
        assert place.start("sh", "-ec", "rmdir $(mktemp -d)", cwd=tmp_path).wait() == 0
        assert place.settled_leftovers() == []


def test_each_kind_of_leftover_is_found(tmp_path):
    script = _AS_ANYBODY
    kinds = {"process", "file"}
    if may_enter_namespaces():
        script += _AS_ROOT
        kinds |= {"mount", "cgroup", "nftables", "device"}
    with enclosure(tmp_path) as place:
        assert place.start("sh", "-ec", script, cwd=tmp_path).wait() == 0
        assert {each.kind for each in place.settled_leftovers(seconds=0)} == kinds
