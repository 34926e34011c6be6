"""The runner of `./scripts/test --all`, as a process in a small repository, with shell commands as its stages."""

import json
import os
import re
import signal
import subprocess
import sys
from pathlib import Path

import pytest

from scripts.installer.programs import ROOT
from scripts.testing.stages import all_stages
from tests.waiting import DEADLINE_SECONDS, until_blocking

# Its first argument has the commands of each stage. Stages with "root" in their name need root.
RUNNER = """
import json, sys
from pathlib import Path
from scripts.testing.full_run import main
from scripts.testing.stages import Stage, Step, why_pytest_ran_nothing
stages = [
    Stage(name, [Step(f"s{number}", command) for number, command in enumerate(commands, 1)],
          lambda output: " ".join(output.split()), "root" in name, why_pytest_ran_nothing)
    for name, commands in json.loads(sys.argv[1]).items()
]
sys.exit(main(sys.argv[2:], stages, Path.cwd()))
"""
# Until build/go exists, this step waits. It cleans up after Ctrl-C in a child that outlives the step's shell.
WAITS = """test -e build/go || sh -c 'trap "sleep 0.2; touch build/cleaned; exit 1" INT; touch build/waiting
while :; do sleep 0.05; done'; true"""

Stages = dict[str, list[str]]


def noting(name: str) -> str:
    """Returns a command that notes in build/ran that it has run."""
    return f"echo {name} >>build/ran"


class Checkout:
    """A repository with one commit."""

    def __init__(self, root: Path) -> None:
        self.root = root
        (root / ".gitignore").write_text("/build/\n")
        (root / "code").write_text("1")
        self.git("init")
        self.commit()

    def git(self, *words: str) -> None:
        author = "-c", "user.name=Ada", "-c", "user.email=ada@example.org"
        subprocess.run(["git", *author, *words], cwd=self.root, capture_output=True, check=True)

    def commit(self) -> None:
        self.git("add", ".")
        self.git("commit", "-m", "Change")

    def start(self, stages: Stages, *words: str, prefix: tuple[str, ...] = ()) -> subprocess.Popen[str]:
        return subprocess.Popen(
            [*prefix, sys.executable, "-c", RUNNER, json.dumps(stages), *words],
            cwd=self.root,
            env={**os.environ, "PYTHONPATH": str(ROOT)},
            stdin=subprocess.DEVNULL,
            stdout=subprocess.PIPE,
            stderr=subprocess.STDOUT,
            text=True,
        )

    def run(self, stages: Stages, *words: str) -> tuple[int, str]:
        return finish(self.start(stages, *words))

    def ran(self) -> list[str]:
        """Returns what has run since the last call."""
        notes = self.root / "build/ran"
        names = notes.read_text().split()
        notes.write_text("")
        return names

    def wait_for(self, name: str) -> None:
        until_blocking((self.root / "build" / name).exists, what=f"the file {name}")


def finish(runner: subprocess.Popen[str]) -> tuple[int, str]:
    output, _ = runner.communicate(timeout=DEADLINE_SECONDS)
    return runner.returncode, output


def rows(output: str) -> dict[str, tuple[str, str, str]]:
    """Returns the result, the summary and the log of each stage in the table."""
    _, table = output.split("\nSTAGE ")
    cells = [re.split("  +", line) for line in table.split("\n\n")[0].splitlines()[1:]]
    return {stage: (result, summary, log) for stage, result, _, summary, log in cells}


@pytest.fixture
def checkout(tmp_path: Path) -> Checkout:
    return Checkout(tmp_path)


def test_a_failure_stops_nothing_and_only_it_is_repeated(checkout: Checkout) -> None:
    flaky = f"{noting('b1')}; test -e build/go || {{ echo broken >&2; exit 3; }}"
    stages = {"a": [f"{noting('a')}; echo fine"], "b": [flaky, noting("b2")], "c": [noting("c")]}
    code, output = checkout.run(stages)
    assert (code, checkout.ran()) == (1, ["a", "b1", "b2", "c"])
    assert rows(output)["a"][:2] == ("passed", "fine")
    result, summary, log = rows(output)["b"]
    assert (result, summary) == ("FAILED", "broken; 1 of 2 steps passed; failed: s1")
    assert (checkout.root / log).read_text() == "broken\n"

    (checkout.root / "build/go").touch()
    code, output = checkout.run(stages)
    assert (code, checkout.ran()) == (0, ["b1"])
    assert "b: skipping 1 of 2 steps, passed earlier" in output
    assert rows(output)["a"][:2] == ("passed", "fine; from an earlier run")

    code, output = checkout.run(stages, "c", "--start-over")
    assert (code, checkout.ran(), list(rows(output))) == (0, ["c"], ["c"])


def test_every_change_of_the_code_makes_stages_run_again(checkout: Checkout) -> None:
    def runs() -> bool:
        assert checkout.run({"a": [noting("a")]})[0] == 0
        return checkout.ran() == ["a"]

    assert runs()
    for name, text in (("code", "2"), ("untracked", "1"), ("untracked", "2")):
        (checkout.root / name).write_text(text)
        assert runs()
    assert not runs()
    checkout.commit()
    assert runs()


def test_a_pass_is_not_saved_if_the_code_changed_meanwhile(checkout: Checkout) -> None:
    stages = {"a": [f"{noting('a')}; echo 2 >code"]}
    for _ in range(2):
        assert "this result is not saved" in checkout.run(stages)[1]
        checkout.git("checkout", "code")
    assert checkout.ran() == ["a", "a"]


@pytest.mark.parametrize(
    "number", [signal.SIGINT, signal.SIGTERM, signal.SIGKILL], ids=lambda each: each.name
)
def test_an_interrupted_run_cleans_up_and_is_resumed(checkout: Checkout, number: signal.Signals) -> None:
    stages = {"a": [noting("a1"), WAITS, noting("a3")], "b": [noting("b")]}
    runner = checkout.start(stages)
    checkout.wait_for("waiting")
    runner.send_signal(number)
    code, output = finish(runner)
    if number == signal.SIGKILL:
        checkout.wait_for("cleaned")
    else:
        assert (checkout.root / "build/cleaned").exists()
        assert code == 130
        assert rows(output)["a"][0] == "interrupted"
        assert rows(output)["b"] == ("not run", "the run was interrupted", "-")
    assert checkout.ran() == ["a1"]

    (checkout.root / "build/go").touch()
    assert (checkout.run(stages)[0], checkout.ran()) == (0, ["a3", "b"])


def test_a_second_run_is_refused_and_a_second_ctrl_c_kills(checkout: Checkout) -> None:
    stages = {"a": ["trap 'touch build/ignored' INT; touch build/waiting; while :; do sleep 0.05; done"]}
    runner = checkout.start(stages)
    checkout.wait_for("waiting")
    assert checkout.run(stages) == (1, "test: another full run is under way in this checkout\n")
    runner.send_signal(signal.SIGINT)
    checkout.wait_for("ignored")
    runner.send_signal(signal.SIGINT)
    code, output = finish(runner)
    assert (code, rows(output)["a"][0]) == (130, "interrupted")


def test_a_stage_that_cannot_run_has_not_passed(checkout: Checkout) -> None:
    stages = {"as-root": ["true"], "skips": ["echo 1 skipped in 0.1s"]}
    as_user = ("unshare", "--map-user=1000") if os.geteuid() == 0 else ()
    code, output = finish(checkout.start(stages, prefix=as_user))
    assert code == 1
    assert rows(output)["as-root"] == ("not run", "needs root", "-")
    assert rows(output)["skips"][:2] == ("not run", "1 skipped in 0.1s; all tests were skipped")


def test_stages_are_listed_and_unknown_ones_refused(checkout: Checkout) -> None:
    stages = {"a": ["false"], "as-root": ["true"]}
    assert checkout.run(stages, "--list") == (0, "a\n    false\nas-root (needs root)\n    true\n")
    code, output = checkout.run(stages, "b")
    assert code == 2
    assert "unknown stage: b (known: a, as-root)" in output


def test_the_real_stages_name_existing_files_and_have_distinct_logs() -> None:
    steps = [(stage.name, step) for stage in all_stages() for step in stage.steps]
    assert len({(stage, step.name) for stage, step in steps}) == len(steps)
    (fuzzing,) = [step.command for _, step in steps if "wal_files" in step.command.split()]
    assert fuzzing.startswith("./scripts/fuzz 60 ")
    paths = {word for _, step in steps for word in step.command.split() if "/" in word}
    assert [path for path in paths if not (ROOT / path).exists()] == []
