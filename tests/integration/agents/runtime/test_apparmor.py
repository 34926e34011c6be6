"""The default AppArmor profile. Compiling it takes no kernel with AppArmor."""

import subprocess

import pytest

from orchestra_agent.runtime.apparmor import default_profile
from tests.needs import require


@pytest.mark.parametrize(("agent", "has_abi"), [("unconfined", True), ("/usr/bin/my agent", False)])
def test_the_parser_compiles_the_default_profile(agent: str, has_abi: bool) -> None:
    require("apparmor_parser")
    words = ["apparmor_parser", "--skip-kernel-load", "--skip-cache", "--names"]
    text = default_profile(agent, has_abi=has_abi)
    done = subprocess.run(words[:-1], input=text, capture_output=True, text=True, check=False)
    assert done.returncode == 0, done.stderr
    assert subprocess.check_output(words, input=text, text=True) == "orchestra-default\n"
