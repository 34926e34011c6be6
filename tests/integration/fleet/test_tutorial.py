"""Follows docs/getting-started/tutorial.md: types its commands, and compares what they print with what the page shows.

The commands run as they stand, as root and as an ordinary user. The laptop knows the names pi1 to pi3, and its
`orchestra` waits longer for an answer than by default.
"""

import re
import sys
from functools import partial
from pathlib import Path

import pytest

from tests.integration.clusters import PATIENT_COMMAND
from tests.integration.fleet.laptop import Laptop, assert_bare
from tests.integration.fleet.machines import Machines
from tests.integration.fleet.readme import README, commands_of
from tests.needs import needs_pod_network
from tests.waiting import until

pytestmark = [needs_pod_network, pytest.mark.timeout(1500)]

PAGE = (Path(__file__).parents[3] / "docs/getting-started/tutorial.md").read_text()
# The parts of an output that differ between runs: pods' names, digests, sizes, versions, and times.
VARYING = re.compile(r"hello-\w+-\w+|sha256:\w+|\d+ B\b|v\d[\w.+]+|\[ *[\d.]+s\]|\b(?:\d+[ms])+\b")
# These commands change nothing. A person whose machines are slow types them again, and so does the test.
LOOKS = ("curl ", "orchestra get ", "orchestra status")


def steps(text: str) -> list[tuple[str, str]]:
    """Returns each command in a part of the page, with the output that stands below it."""
    blocks = "".join(re.findall(r"```console\n(.*?)```", text, re.DOTALL))
    return re.findall(r"^\$ (.*)\n((?:[^$].*\n)*)", blocks, re.MULTILINE)


def is_as_shown(shown: str, said: str) -> bool:
    """Whether an output has the lines that the page shows, and others only where the page has `...`."""
    shown, said = (re.sub(" +", " ", VARYING.sub("*", text)) for text in (shown, said))
    lines = (r"(?:.*\n)*" if line == "...\n" else re.escape(line) for line in shown.splitlines(keepends=True))
    return re.fullmatch("".join(lines), said) is not None


def laptop_for(folder: Path, machines: Machines) -> Laptop:
    """Returns a laptop whose curl reaches every port of the machines, and whose commands are patient."""
    laptop = Laptop(folder, machines)
    names = "".join(f"connect-to = {each}::{machines.address(each)}:\n" for each in machines.names)
    # In a terminal, curl shows no progress meter either.
    (laptop.home / ".curlrc").write_text(f"{names}no-progress-meter\n")
    real = Path(sys.executable).with_name("orchestra")
    patient = laptop.home / "bin/orchestra"
    patient.write_text(f'#!/bin/sh\nexec "{real}" {PATIENT_COMMAND} "$@"\n')
    patient.chmod(0o755)
    return laptop


async def follow(laptop: Laptop, commands: list[tuple[str, str]]) -> None:
    """Types the commands. Each gets a new shell, so the variables that they set are handed on."""
    variables = ""
    for command, shown in commands:
        line = variables + command
        if assigned := re.match(r"(\w+)=", command):
            value = await laptop.type(f'{line} && printf %s "${assigned[1]}"')
            variables += f"{assigned[1]}='{value}'; "
        elif command.startswith(LOOKS):
            look = partial(laptop.type, line)
            await until(look, partial(is_as_shown, shown), what=shown, retry_on=AssertionError)
        else:
            assert is_as_shown(shown, await laptop.type(line)), f"the page shows:\n{shown}"


def without_root(commands: list[tuple[str, str]]) -> list[tuple[str, str]]:
    """Returns the commands and their output with the address that the page gives for an ordinary user."""
    (address,) = re.findall(r"as an ordinary user, the address is `(https://.*?)`", PAGE)
    usual = address.rpartition(":")[0]
    return [(command.replace(usual, address), shown.replace(usual, address)) for command, shown in commands]


def test_the_page_has_no_command_that_no_test_runs():
    assert len(steps(PAGE)) == PAGE.count("\n$ ")
    # The commands without a prompt install Orchestra. test_readme_with_pip.py runs them, the first through `up`.
    assert commands_of(PAGE) == ["./scripts/setup --product", commands_of(README)[1]]


@pytest.mark.parametrize(
    ("is_root", "machine_count"),
    [
        pytest.param(True, 0, id="laptop-root"),
        pytest.param(True, 3, id="whole-root", marks=pytest.mark.exhaustive),
        pytest.param(False, 3, id="whole-user", marks=pytest.mark.exhaustive),
    ],
)
async def test_the_tutorial(tmp_path, is_root, machine_count):
    on_the_laptop, on_the_machines = map(steps, PAGE.split("\n## 3. "))
    name, program = re.search(r"save this as `(.*?)`:\s*```python\n(.*?)```", PAGE, re.DOTALL).groups()
    with Machines(tmp_path, machine_count) as machines:
        laptop = laptop_for(tmp_path, machines)
        (laptop.home / name).parent.mkdir()
        (laptop.home / name).write_text(program)
        if not is_root:
            laptop.give_to_ordinary_user(machines)
            on_the_laptop = without_root(on_the_laptop)
        try:
            await follow(laptop, on_the_laptop)
        except BaseException:
            # The next variant needs the cluster's ports.
            await laptop.type("orchestra down")
            raise
        if machine_count:
            await follow(laptop, on_the_machines)
            assert_bare(machines)
