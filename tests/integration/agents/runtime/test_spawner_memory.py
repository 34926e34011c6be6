"""The spawner's imports: their memory makes every container's start slower."""

import subprocess
import sys
from pathlib import Path

from orchestra_agent.runtime import launcher

_IMPORTS = "import sys; sys.path.insert(0, sys.argv[1]); import orchestra_agent.runtime.spawner.main; print(*sys.modules)"


def test_large_modules_are_not_imported() -> None:
    root = Path(launcher.__file__).parents[2]
    words = [sys.executable, "-I", "-S", "-c", _IMPORTS, str(root)]
    loaded = subprocess.run(words, check=True, capture_output=True, text=True, timeout=60).stdout.split()
    assert "orchestra_agent.runtime.spawner.containers.prefork" in loaded
    assert not {"typing", "dataclasses", "asyncio", "logging", "subprocess", "pathlib"} & set(loaded)
