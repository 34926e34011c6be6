"""Without a cluster, `compose up` offers an installation for a project that must start at boot."""

import os
import pty
import subprocess
import sys

from tests.integration.local_user import User
from tests.integration.netns_cluster import ORCHESTRA
from tests.integration.network import as_nobody
from tests.needs import needs_pod_network
from tests.waiting import DEADLINE_SECONDS

pytestmark = [needs_pod_network]


def test_only_a_user_who_agrees_on_a_terminal_gets_an_installation(tmp_path, monkeypatch):
    # As `nobody` and with this sudo, the command cannot install anything.
    user = User(tmp_path, "nobody")
    (tmp_path / "sudo").write_text('#!/bin/sh\necho "$@" >"$HOME/asked"\nexit 1\n')
    (tmp_path / "sudo").chmod(0o755)
    monkeypatch.setenv("PATH", f"{tmp_path}:{os.environ['PATH']}")
    monkeypatch.setenv("ORCHESTRA_BUILDER", "none")
    text = "name: shop\nservices: {web: {image: web, restart: always, pull_policy: never}}"
    (tmp_path / "compose.yaml").write_text(text)

    keyboard, terminal = pty.openpty()
    os.write(keyboard, b"y\n")
    command = [sys.executable, as_nobody.__file__, sys.executable, "-P", "-c", ORCHESTRA, "compose", "up"]
    environment = {"PATH": os.environ["PATH"], "HOME": str(tmp_path)}
    done = subprocess.run(
        command,
        cwd=tmp_path,
        env=environment,
        stdin=terminal,
        stderr=terminal,
        timeout=DEADLINE_SECONDS,
        check=False,
    )
    assert b"Install Orchestra as a system service" in os.read(keyboard, 4096)
    os.close(keyboard)
    os.close(terminal)
    assert (done.returncode, user.data_dir.exists()) == (1, False)
    assert (tmp_path / "asked").read_text().endswith("-m orchestra install\n")

    (tmp_path / "asked").unlink()
    try:
        # It gets as far as the missing image.
        said = user.type("compose up -d", stdin="y\n", code=1)
    finally:
        user.type("down --delete-data")
    assert ("does not start at boot" in said, "Install Orchestra" in said) == (True, False)
    assert not (tmp_path / "asked").exists()
