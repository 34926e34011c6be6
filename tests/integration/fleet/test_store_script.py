"""The script that keeps an uninstalled cluster's store."""

import subprocess
from pathlib import Path

from orchestra.hosts.fleet.kept.store import _SAVE
from tests.needs import needs


@needs("busybox")
def test_the_script_runs_with_the_tools_of_alpine(tmp_path):
    tools = tmp_path / "bin"
    tools.mkdir()
    subprocess.run(["busybox", "--install", "-s", tools], check=True)
    # It would wait for all disks of the machine.
    script = f"sync() {{ :; }}; {_SAVE}"
    keys = tmp_path / "master.keys"
    keys.write_text("keys")
    arguments = ["true", tmp_path / "master", keys, tmp_path / "volumes", tmp_path / "drafts"]
    said = subprocess.check_output([tools / "sh", "-c", script, "sh", *arguments], env={"PATH": str(tools)})
    folder = Path(said.decode().strip())
    assert (folder.parent, folder.stat().st_mode & 0o777) == (tmp_path / "volumes", 0o700)
    assert (folder / "store.snapshot.keys").read_text() == "keys"
