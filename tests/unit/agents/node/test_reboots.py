"""Which command an agent may use to reboot its machine."""

from types import SimpleNamespace

import pytest

from orchestra.cli.daemons.agent import _reboot_command


@pytest.mark.parametrize(
    ("text", "with_parent", "expected"),
    [("", False, ()), ("none", False, ()), ("true", True, ()), ("echo 'a; b'", False, ("echo", "a; b"))],
)
def test_only_an_agent_that_is_told_so_may_reboot(text: str, with_parent: bool, expected: tuple) -> None:
    assert _reboot_command(SimpleNamespace(reboot_command=text, with_parent=with_parent)) == expected
