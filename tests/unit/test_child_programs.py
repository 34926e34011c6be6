"""No Python that Orchestra starts imports from the folder that it is started in.

`python -m` and `python -c` put that folder first in the path, unless they get -P or -I.
"""

import re
from pathlib import Path

import pytest

ROOT = Path(__file__).resolve().parents[2]
# The words between the interpreter and its -m or -c: in a list of arguments, and in a shell script.
STARTS = re.compile(
    r'sys\.executable,(?P<listed>(?:\s*"[^"]*",)*?)\s*"-[mc]"|(?:python"?|"\$name")(?P<typed>(?: -?\w+)*?) -[mc] '
)
SAFE = re.compile(r'[" ]-[A-Z]*[IP]')


def starts(text: str) -> list[bool]:
    """For each start of Python in a source file, whether it leaves the folder out."""
    return [bool(SAFE.search(found["listed"] or found["typed"] or "")) for found in STARTS.finditer(text)]


@pytest.mark.parametrize(
    ("text", "expected"),
    [
        ('sys.executable,\n    "-X",\n    "utf8",\n    "-m", "a"', False),
        ('[sys.executable, "-c", code]', False),
        ('"$python" -X utf8 -m compileall', False),
        ('[sys.executable, "-P", "-m", "a"]', True),
        ('"$1/bin/python" -IS -c code', True),
    ],
)
def test_a_start_is_recognized(text: str, expected: bool) -> None:
    assert starts(text) == [expected]


@pytest.mark.parametrize("folder", ["orchestra", "agents"])
def test_each_start_leaves_the_current_folder_out(folder: str) -> None:
    # Backticks quote a command for the reader.
    texts = {path: re.sub(r"`[^`\n]*`", "", path.read_text()) for path in (ROOT / folder).rglob("*.py")}
    found = {str(path.relative_to(ROOT)): starts(text) for path, text in texts.items()}
    assert sum(map(len, found.values())) >= 5
    assert [name for name, safe in found.items() if not all(safe)] == []
