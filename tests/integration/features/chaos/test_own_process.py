"""How a daemon freezes and kills itself."""

import signal
import subprocess
import sys

from orchestra_agent.features.chaos import own_process

LATE_FREEZE = """
import os, time
from orchestra_agent.features.chaos import own_process
lifeline, holders_end = os.pipe()
os.close(holders_end)
own_process.freeze(lifeline, time.monotonic() + 3600)
"""


def test_a_daemon_does_not_freeze_after_its_holder_has_given_up():
    subprocess.run([sys.executable, "-P", "-c", LATE_FREEZE], check=True, timeout=60)


def test_only_the_copiers_die_with_an_agent():
    def child(name):
        command = [sys.executable, "-c", "print(flush=True); open(0).read()", name]
        process = subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE)
        process.stdout.readline()
        return process

    with (
        child("orchestra_agent.features.volume_copies.copier") as copier,
        child("orchestra_agent.features.chaos.holder") as holder,
    ):
        own_process.kill_copiers()
    assert (copier.returncode, holder.returncode) == (-signal.SIGKILL, 0)
