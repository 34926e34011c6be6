"""What a program still does when it skips Python's last collections, and what it saves."""

import os
import subprocess
import sys

import pytest

PROGRAM = """
import atexit, gc, os, sys, threading
from orchestra.base.startup.garbage_collection import skip_last_collections

class Garbage:
    def __del__(self, write=os.write):
        write(2, b"collected")

gc.set_threshold(1_000_000)
cycle = Garbage()
cycle.itself = cycle
del cycle
atexit.register(print, "handler")
threading.Thread(target=lambda: (threading.main_thread().join(), print("thread"))).start()
print("main")
if sys.argv[1] == "skip":
    skip_last_collections()
sys.exit(3)
"""


@pytest.mark.parametrize(("how", "errors"), [("skip", ""), ("as usual", "collected")])
def test_only_the_search_for_garbage_is_left_out(how, errors):
    buffered = {**os.environ, "PYTHONUNBUFFERED": ""}
    command = [sys.executable, "-c", PROGRAM, how]
    ended = subprocess.run(command, env=buffered, capture_output=True, text=True, check=False)
    assert (ended.returncode, ended.stdout, ended.stderr) == (3, "main\nthread\nhandler\n", errors)
