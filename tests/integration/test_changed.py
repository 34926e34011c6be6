"""Records the coverage of a small project, plants a bug in it, and has `--changed` find that."""

import os
import subprocess
import sys

import pytest

from scripts.installer.programs import ROOT
from scripts.testing import checkout, record
from tests.needs import needs, needs_root

pytestmark = [needs_root, needs("git")]

SERVER = '''"""A daemon."""
from __future__ import annotations

import functools


@functools.cache
def sign(number):
    if number > 0:
        return "größer"
    elif "ü" and (rest := number):
        return f"minus {-rest}"
    return "never asked"
'''
FILES = {
    ".gitignore": "__pycache__\n.pytest_cache\ntemporary\n",
    "pytest.ini": "[pytest]\naddopts = -p tests.runner.plugin --basetemp=temporary\n",
    "agents/server.py": SERVER,
    "tests/unit/test_direct.py": """
import runpy

# This runs in pytest's first process, before each file gets a record of its own.
sign = runpy.run_path("agents/server.py")["sign"]

def test_positive():
    assert sign(1) == "größer"
""",
    # This child gets no environment and no `site`, and has no chance to save anything.
    "tests/integration/test_child.py": """
import subprocess, sys

def test_negative():
    code = "import os, runpy; print(runpy.run_path('agents/server.py')['sign'](-2), flush=True); os.kill(os.getpid(), 9)"
    assert subprocess.run([sys.executable, "-IS", "-c", code], env={}, capture_output=True).stdout == b"minus 2\\n"
""",
}


def run(folder, *words):
    environment = {"PYTHONPATH": str(ROOT), "PYTEST_ADDOPTS": "", "PYTEST_DISABLE_PLUGIN_AUTOLOAD": "1"}
    command = [sys.executable, "-P", "-m", *words]
    return subprocess.run(
        command, cwd=folder, env=os.environ | environment, capture_output=True, text=True, check=False
    )


def commit(folder):
    checkout.git(folder, "add", "--all")
    checkout.git(
        folder, "-c", "user.name=test", "-c", "user.email=test@example.com", "commit", "-m", "A change"
    )


@pytest.fixture(scope="module")
def recorded(tmp_path_factory):
    """Returns a repository with its recorded coverage, and the lines that no test ran."""
    project = tmp_path_factory.mktemp("project")
    for path, text in FILES.items():
        (project / path).parent.mkdir(parents=True, exist_ok=True)
        (project / path).write_text(text)
    checkout.git(project, "init")
    commit(project)
    copy = tmp_path_factory.mktemp("copy")
    record.copy_checkout(project, copy)
    product = record.read_product(copy)
    record.add_probes(copy, product)
    tests = run(copy, "pytest")
    assert tests.returncode == 0, tests.stdout
    coverage, missed = record.read_hits(copy, product)
    coverage.save(project)
    commit(project)
    return project, missed


@pytest.fixture
def clone(recorded, tmp_path):
    checkout.git(tmp_path, "clone", str(recorded[0]), ".")
    return tmp_path


def test_coverage_includes_a_child_that_is_killed(recorded):
    project, missed = recorded
    assert missed == {"agents/server.py": [13]}
    assert record.summary(record.read_product(project), missed).split()[-3:] == ["7", "1", "85.71%"]


def test_a_committed_bug_is_found_by_the_one_test_that_can(clone):
    (clone / "agents/server.py").write_text(SERVER.replace("{-rest}", "{rest}"))
    commit(clone)
    done = run(clone, "scripts.testing.changed")
    assert done.returncode == 1
    assert "1 file has changed since origin/" in done.stderr
    assert "FAILED tests/integration/test_child.py::test_negative" in done.stdout
    assert "passed" not in done.stdout


def test_without_an_upstream_the_change_is_what_is_not_committed_or_else_the_last_commit(clone):
    checkout.git(clone, "remote", "remove", "origin")
    (clone / "agents/server.py").write_text(SERVER.replace("größer", "kleiner"))
    before = run(clone, "scripts.testing.changed", "--list")
    commit(clone)
    after = run(clone, "scripts.testing.changed", "--list")
    assert before.stdout == after.stdout == "tests/unit/test_direct.py\n"
    assert "since the last commit" in before.stderr
    assert "in the last commit" in after.stderr


def test_what_does_not_fit_the_time_is_named_after_the_result(clone):
    (clone / "agents/server.py").write_text(SERVER.replace("number > 0", "number >= 1"))
    done = run(clone, "scripts.testing.changed", "--minutes=0.0001")
    assert (done.returncode, "1 passed" in done.stdout) == (0, True), done.stdout
    assert "--minutes=0 adds the other 1 " in done.stderr.splitlines()[-1]


def test_a_broken_file_and_an_unknown_commit_are_reported(clone):
    (clone / "agents/server.py").write_text("def sign(:\n")
    broken = run(clone, "scripts.testing.changed")
    assert (broken.returncode, broken.stderr.splitlines()[-1]) == (
        1,
        "test: agents/server.py:1: invalid syntax",
    )
    unknown = run(clone, "scripts.testing.changed", "--since", "nowhere")
    assert unknown.returncode == 2
    assert unknown.stderr.startswith("test: cannot tell what has changed: ")
