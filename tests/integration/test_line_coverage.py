"""The probes of `./scripts/test --coverage` see what coverage.py's tracer sees, and also what that one misses."""

import subprocess
import sys

import pytest
from coverage import Coverage

from scripts.testing.line_coverage import measure

SAMPLE = '''"""A module."""

from __future__ import annotations

import functools


@functools.cache
def sign(number: int) -> int:
    """A function."""
    if number > 0:
        return 1
    elif number < 0:
        return -1
    else:
        return 0


class Parser:
    """A class."""

    def parse(self, text):
        try:
            return int(
                text
            )
        except ValueError:
            return None
        except TypeError:
            return 0
        finally:
            self.last = text


def never_called():
    return 1


for value in (1, -1):
    match sign(value):
        case 1:
            Parser().parse("x")
        case -1:
            assert (__doc__, sign.__doc__, Parser.__doc__) == ("A module.", "A function.", "A class.")
        case _:
            never_called()
'''


@pytest.fixture
def checkout(tmp_path):
    (tmp_path / "orchestra").mkdir()
    (tmp_path / "orchestra/__init__.py").touch()
    (tmp_path / "orchestra/sample.py").write_text(SAMPLE)
    (tmp_path / "main.py").write_text("import orchestra.sample")
    return tmp_path


def missed_lines(checkout, file="sample.py"):
    coverage = Coverage(checkout / ".coverage", config_file=False)
    coverage.load()
    return coverage.analysis2(str(checkout / "orchestra" / file))[3]


def test_the_same_lines_are_missed_as_under_the_tracer(checkout):
    subprocess.run([sys.executable, "-m", "coverage", "run", "main.py"], cwd=checkout, check=True)
    expected = missed_lines(checkout)
    assert len(expected) == 6
    assert measure(checkout, [sys.executable, "main.py"]) == 0
    assert missed_lines(checkout) == expected


def test_a_killed_process_without_site_is_measured_and_the_probes_are_removed(checkout):
    (checkout / "orchestra/unused.py").write_text("unused = 1\n")
    code = "import os, orchestra.sample; os.kill(os.getpid(), 9)"
    assert measure(checkout, [sys.executable, "-S", "-c", code]) == -9
    assert len(missed_lines(checkout)) == 6
    assert missed_lines(checkout, "unused.py") == [1]
    assert list(checkout.rglob("*.pyc")) == []
