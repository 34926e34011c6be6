"""A user's project: a folder outside the checkout, in which pytest runs."""

import os
import re
import subprocess
import sys
from pathlib import Path

from tests.integration.network import as_nobody

ROOT = Path(__file__).resolve().parents[3]
_STRICT = ("-W", "error", "-W", "ignore::pytest.PytestDeprecationWarning")


def readme_test() -> str:
    (test,) = re.findall(r"```python\n(def test_.*?)```", (ROOT / "README.md").read_text(), re.DOTALL)
    return test


def start_pytest(folder: Path, test: str, *, python=sys.executable, user="root") -> subprocess.Popen[str]:
    """Starts pytest on one file. Temporary files go to the subfolder `tmp`."""
    (folder / "test_app.py").write_text(test)
    (folder / "tmp").mkdir(exist_ok=True)
    through = []
    if user != "root":
        through = [sys.executable, as_nobody.__file__, *(["--equipped"] if user == "equipped" else [])]
        for each in (folder, folder / "tmp"):
            os.chown(each, as_nobody.NOBODY, as_nobody.NOBODY)
    # Without the compiled modules, each master and agent would compile the product again.
    unwanted = ("PYTEST_", "PYTHONDONTWRITEBYTECODE")
    environment = {name: value for name, value in os.environ.items() if not name.startswith(unwanted)}
    return subprocess.Popen(
        [*through, python, "-m", "pytest", *_STRICT], cwd=folder, text=True, start_new_session=True,
        env=environment | {"TMPDIR": str(folder / "tmp"), "XDG_CACHE_HOME": str(folder / "cache")},
        stdin=subprocess.DEVNULL, stdout=subprocess.PIPE, stderr=subprocess.STDOUT,
    )  # fmt: skip


def run_pytest(folder: Path, test: str, *, code: int = 0, **how) -> str:
    with start_pytest(folder, test, **how) as process:
        output, _ = process.communicate()
    assert process.returncode == code, output
    assert not list((folder / "tmp").glob("orchestra-test-*")), output
    return output


def check_readme_test(folder: Path, **how) -> None:
    """The README's test passes. With one replica it fails, and says why."""
    test = readme_test()
    lone = test.replace("--replicas=3", "--replicas=1").replace("test_web", "test_lone")
    output = run_pytest(folder, f"{test}\n\n{lone}", code=1, **how)
    assert "1 failed, 1 passed" in output, output
    assert "FAILED test_app.py::test_lone_survives_a_power_cut" in output, output
    for expected in ("power cut of node n", "requests failed, longest gap", "one replica", "GET / HTTP/1.1"):
        assert expected in output, output
