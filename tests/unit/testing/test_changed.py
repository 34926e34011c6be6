"""Which files of tests `./scripts/test --changed` selects."""

import pytest

from scripts.testing.changed import affected, imports_of

SOURCES = {
    "tests/helper.py": "from orchestra.store import raft",
    "tests/unit/test_raft.py": "from tests.helper import group",
    "tests/unit/test_pods.py": "def test_it():\n    import orchestra_agent.pods",
    "tests/integration/conftest.py": "from scripts.harness.load import Load",
    "tests/integration/dns/test_names.py": "",
    "scripts/harness/load.py": "",
}


@pytest.mark.parametrize(
    ("changed", "expected"),
    [
        ("orchestra/store/raft.py", ["tests/unit/test_raft.py"]),
        ("agents/orchestra_agent/pods/__init__.py", ["tests/unit/test_pods.py"]),
        ("tests/unit/test_pods.py", ["tests/unit/test_pods.py"]),
        ("scripts/harness/load.py", ["tests/integration/dns/test_names.py"]),
        ("tests/integration/dns/zones/home.txt", ["tests/integration/dns/test_names.py"]),
        ("tests/unit/test_deleted.py", []),
        ("docs/README.md", []),
    ],
)
def test_a_change_selects_the_tests_that_import_it(changed, expected):
    imports = {path: imports_of(source) for path, source in SOURCES.items()}
    assert affected([changed], imports) == expected
