"""Releasing memory."""

import subprocess
import sys

# In a new process, because the memory of this one depends on earlier tests.
_SCRIPT = """
import hashlib, json, re, ssl
from orchestra_agent.runtime.spawner.linux.code_pages import release_code_pages

def file_kb():
    return int(re.search(r"RssFile:\\s+(\\d+)", open("/proc/self/status").read())[1])

def work():
    return hashlib.sha256(json.dumps({"a": [1.5, None, "x"]}).encode()).hexdigest(), bool(re.match("a+", "aaa"))

expected, before = work(), file_kb()
release_code_pages()
after = file_kb()
assert work() == expected
ssl.create_default_context()
print(before, after)
"""


def test_released_code_pages_are_loaded_again():
    run = subprocess.run([sys.executable, "-c", _SCRIPT], capture_output=True, text=True, check=False)
    assert run.returncode == 0, run.stderr
    before, after = map(int, run.stdout.split())
    assert after < before / 2
