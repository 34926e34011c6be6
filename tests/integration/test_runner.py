"""The runner of the second tier, tried on small test files that fail, leak and crash on purpose."""

import os
import signal
import subprocess
import sys
from pathlib import Path

import pytest

from tests.needs import needs, needs_root
from tests.runner.enclosure import has_namespaces
from tests.waiting import until_blocking

ROOT = Path(__file__).resolve().parents[2]
# A test that notes each of its runs in a file, and fails in the runs that are named.
COUNTING = """
def test_{name}():
    with open("{name}.runs", "a+") as runs:
        runs.write("x")
        number = runs.tell()
    print("said in run", number)
    assert number not in {failing}, f"lost the race in run {{number}}"
"""
needs_namespaces = pytest.mark.skipif(not has_namespaces(), reason="this user may not make namespaces")


class Project:
    """A folder of tests that pytest runs with our plugin."""

    def __init__(self, folder: Path) -> None:
        self.folder = folder
        (folder / "pytest.ini").touch()

    def write(self, path: str, text: str) -> None:
        (self.folder / path).parent.mkdir(parents=True, exist_ok=True)
        with (self.folder / path).open("a") as file:
            file.write(text)

    def add(self, name: str, failing: list[int], tier: str = "integration") -> None:
        self.write(f"tests/{tier}/test_{tier}.py", COUNTING.format(name=name, failing=failing))

    def runs(self, name: str) -> int:
        return len((self.folder / f"{name}.runs").read_text())

    def start(self, *words: str, ci: str = "") -> subprocess.Popen[str]:
        options = "-q", "-p", "tests.runner.plugin", "--repeat-failures", "--basetemp=temporary"
        environment = {"PYTHONPATH": str(ROOT), "CI": ci, "PYTEST_DISABLE_PLUGIN_AUTOLOAD": "1"}
        return subprocess.Popen(
            [sys.executable, "-m", "pytest", *options, *words, "tests"],
            cwd=self.folder,
            env={**os.environ, "PYTEST_ADDOPTS": "", **environment},
            stdout=subprocess.PIPE,
            text=True,
        )

    def run(self, *words: str, ci: str = "") -> tuple[int, str]:
        with self.start(*words, ci=ci) as run:
            said, _ = run.communicate()
        return run.returncode, said


@pytest.fixture
def project(tmp_path: Path) -> Project:
    return Project(tmp_path)


def test_three_races_are_reported_in_full_and_the_run_passes(project):
    for name in "abc":
        project.add(name, [1])
    project.add("steady", [])
    status, said = project.run(ci="true")
    assert status == 0, said
    assert [project.runs(name) for name in (*"abc", "steady")] == [4, 4, 4, 1]
    ending = said.partition("4 passed")[2]
    assert ending.count("AssertionError: lost the race in run 1") == ending.count("said in run 1") == 3
    assert ending.splitlines()[-1].startswith("FLAKY tests/integration/test_integration.py::test_c ")


@pytest.mark.parametrize("again", [2, 4])
def test_a_second_failure_fails_the_run(project, again):
    project.add("a", [1, again])
    status, said = project.run()
    assert (status, project.runs("a")) == (1, again)
    assert "lost the race in run 1" in said
    assert f"lost the race in run {again}" in said
    assert "FLAKY" not in said


def test_four_failures_fail_the_run_without_repeats(project):
    for name in "abcd":
        project.add(name, [1])
    status, said = project.run()
    assert (status, [project.runs(name) for name in "abcd"]) == (1, [1, 1, 1, 1])
    assert "4 failed" in said


def test_the_first_tier_is_never_repeated(project):
    project.add("a", [1], tier="unit")
    project.add("b", [])
    status, said = project.run()
    assert (status, project.runs("a")) == (1, 1)
    assert "1 failed, 1 passed" in said


def test_a_crash_fails_one_test_and_the_rest_of_its_file_runs(project):
    project.write("tests/integration/test_integration.py", "import os\ndef test_crash(): os._exit(7)\n")
    project.add("after", [])
    status, said = project.run()
    assert (status, project.runs("after")) == (1, 1)
    assert "the process that ran this test ended with status 7" in said


SHARED_FIXTURE = """
import pytest

@pytest.fixture(scope="session")
def cluster():
    with open("cluster.runs", "a") as runs:
        runs.write("x")
"""


def test_the_files_of_a_batch_share_their_fixtures(project):
    project.write("tests/conftest.py", SHARED_FIXTURE)
    for name, batch in {"a": "first", "b": "second", "c": "first"}.items():
        text = f"import pytest\npytestmark = pytest.mark.batch({batch!r})\ndef test_it(cluster): pass\n"
        project.write(f"tests/integration/test_{name}.py", text)
    status, said = project.run()
    assert (status, project.runs("cluster")) == (0, 2), said


@pytest.mark.parametrize(("ci", "expected"), [("", 0), ("true", 1)])
def test_what_is_left_out_is_named_and_fails_ci(project, ci, expected):
    project.write(
        "tests/integration/test_a.py", "import pytest\ndef test_a(): pytest.skip('it needs luck')\n"
    )
    status, said = project.run(ci=ci)
    assert status == expected
    assert "it needs luck:\n     1 in tests/integration/test_a.py\n" in said


def test_exhaustive_tests_run_only_when_asked_for(project):
    project.write("tests/unit/test_a.py", "import pytest\n@pytest.mark.exhaustive\ndef test_a(): pass\n")
    project.add("b", [])
    assert "1 passed, 1 deselected" in project.run()[1]
    assert "2 passed in" in project.run("--exhaustive")[1]


# Stands in for npm, and notes the folder into which it was asked to install.
NPM = """#!/bin/sh
basename "$3" >>"${0%/*}/installed"
[ ! -e "${0%/*}/offline" ]
"""
NEEDY = """
from tests.needs import needs, require

@needs("grpc-js")
def test_marked(): pass

def test_asking(): require("oidc-provider")

@needs("page-tools")
def test_not_selected(): pass
"""


@pytest.fixture
def npm_folder(project, monkeypatch) -> Path:
    """Gives the project an empty cache of tools, and three tests that each need one of npm's."""
    project.write("tests/integration/test_a.py", NEEDY)
    for name, text in {"npm": NPM, "node": "#!/bin/sh\necho v22.0\n"}.items():
        project.write(f"bin/{name}", text)
        (project.folder / "bin" / name).chmod(0o755)
    monkeypatch.setenv("PATH", f"{project.folder / 'bin'}:{os.environ['PATH']}")
    monkeypatch.setenv("ORCHESTRA_TOOLS", str(project.folder / "tools"))
    return project.folder / "bin"


def test_a_selection_installs_only_what_its_tests_need_and_says_so(project, npm_folder):
    status, said = project.run("--install-programs", "-k", "not not_selected", ci="true")
    assert (status, "2 passed" in said) == (0, True), said
    assert said.startswith("test: installing what the selected tests need: grpc-js\n")
    assert "test: installing what the selected tests need: oidc-provider\n" in said
    assert "installing" not in project.run("--install-programs", "-k", "not not_selected")[1]
    assert (npm_folder / "installed").read_text().split() == ["grpc-js", "oidc-provider"]

    # A tool that was made of other sources is made again.
    project.write("tools/grpc-js.stamp", "outdated")
    assert "need: grpc-js\n" in project.run("--install-programs", "-k", "marked")[1]


def test_a_program_that_cannot_be_installed_is_tried_once_and_its_tests_are_left_out(project, npm_folder):
    (npm_folder / "offline").touch()
    status, said = project.run("--install-programs")
    assert (status, "3 skipped" in said) == (0, True), said
    assert "programs are missing (./scripts/install oidc-provider):\n     1 in " in said
    assert sorted((npm_folder / "installed").read_text().split()) == [
        "grpc-js",
        "oidc-provider",
        "page-tools",
    ]


LEAKS = """
import fcntl, socket, subprocess, time

def test_leaks():
    listener, lock = socket.create_server(("127.0.0.1", 7070)), open("lock", "w")
    fcntl.flock(lock, fcntl.LOCK_SH)
    subprocess.Popen(["sleep", "1000"], pass_fds=[listener.fileno(), lock.fileno()], start_new_session=True)
"""


def is_unlocked(project: Project) -> bool:
    """Tells whether the processes that LEAKS has left are gone."""
    return (
        subprocess.run(["flock", "--nonblock", project.folder / "lock", "true"], check=False).returncode == 0
    )


@needs_namespaces
def test_a_leaked_process_and_its_port_end_with_their_file(project):
    project.write("tests/integration/test_a.py", LEAKS)
    project.write("tests/integration/test_b.py", LEAKS)
    status, said = project.run("--files-at-once=1")
    assert (status, "FLAKY" in said) == (0, False), said
    until_blocking(lambda: is_unlocked(project))


@needs_root
@needs("ip")
@needs_namespaces
@pytest.mark.parametrize("number", [signal.SIGINT, signal.SIGKILL])
def test_an_interrupted_run_leaves_no_process_and_no_namespace(project, number):
    hangs = '    subprocess.run(["ip", "netns", "add", "left"], check=True)\n    open("hangs", "w")\n    time.sleep(1000)\n'
    project.write("tests/integration/test_a.py", LEAKS + hangs)
    with project.start() as run:
        until_blocking((project.folder / "hangs").exists)
        assert not is_unlocked(project)
        run.send_signal(number)
        run.communicate()
    until_blocking(lambda: is_unlocked(project))
    assert not Path("/run/netns/left").exists()


@needs_namespaces
def test_durations_have_the_cpu_time_of_each_file_with_its_daemons(project):
    spin = "import os, time\\nwhile time.process_time() < 0.6: pass\\nos.closerange(1, 3); time.sleep(600)"
    daemon = f"subprocess.run(['setsid', '--fork', sys.executable, '-c', '{spin}'], capture_output=True)"
    project.write("tests/integration/test_busy.py", f"import subprocess, sys\ndef test_it(): {daemon}\n")
    project.write("tests/integration/test_idle.py", "import time\ndef test_it(): time.sleep(0.5)\n")
    _, said = project.run("--durations=0")
    busy, idle = map(str.split, said.partition("CPU seconds in all")[2].splitlines()[1:3])
    assert (busy[2], idle[2]) == ("tests/integration/test_busy.py", "tests/integration/test_idle.py")
    assert float(idle[0]) < 0.5 <= min(float(busy[0]), float(idle[1]))
