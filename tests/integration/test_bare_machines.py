"""The README's two commands, on machines that have only Python."""

import os
import re
import subprocess
import sys
import tempfile
import urllib.request
from pathlib import Path

import pytest

from tests.integration.examples import EXAMPLES
from tests.integration.local_user import User
from tests.integration.network import as_nobody
from tests.integration.network.handicaps import AS_IN_DOCKER, NO_NAMESPACES, NO_PROGRAMS, NOBODY
from tests.needs import needs_root
from tests.variants import exhaustive_except

pytestmark = needs_root

ROOT = Path(__file__).parents[2]
MACHINES = {
    "root": NO_PROGRAMS,
    "root-without-namespaces": (*NO_PROGRAMS, *NO_NAMESPACES),
    "user": (*NO_PROGRAMS, *NOBODY),
    "user-without-namespaces": (*NO_PROGRAMS, *NOBODY, *NO_NAMESPACES),
    "user-in-docker": (*NO_PROGRAMS, *NOBODY, *AS_IN_DOCKER),
}


# In CI, test_denied_namespaces.py and test_private_files.py run `up` where a sysctl denies namespaces.
@pytest.mark.parametrize("machine", exhaustive_except({"user-in-docker"}, MACHINES))
def test_up_serves_the_example(tmp_path: Path, machine: str) -> None:
    user = User(tmp_path, "nobody", through=MACHINES[machine])
    (tmp_path / "web.yaml").write_text((EXAMPLES / "web.yaml").read_text())
    said = user.type("up -d -f web.yaml")
    try:
        url = re.findall(r"http://\S+:30080\S*", said)[0]
        with urllib.request.build_opener(urllib.request.ProxyHandler({})).open(url) as answer:
            assert answer.read().startswith(b"version 1 from web-")
    finally:
        user.type("down")


@pytest.mark.exhaustive
@pytest.mark.timeout(1200)
@pytest.mark.parametrize("machine", MACHINES)
def test_the_mission_passes(machine: str) -> None:
    """The mission is the only part of the default `./scripts/test` that starts processes."""
    # Only root may enter pytest's own folder.
    with tempfile.TemporaryDirectory(dir="/tmp") as home:
        os.chown(home, as_nobody.NOBODY, as_nobody.NOBODY)
        command = (*MACHINES[machine], "/usr/bin/env", f"HOME={home}", sys.executable, "-m", "pytest")
        words = ("-q", "-x", "-p", "no:cacheprovider", f"--basetemp={home}/t", "tests/mission")
        subprocess.run([*command, *words], cwd=ROOT, env={"PATH": os.environ["PATH"]}, check=True)
