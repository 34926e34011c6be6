"""Which tests `./scripts/test --changed` selects for an edit of a small imaginary product."""

import pytest

from scripts.testing.costs import Cost
from scripts.testing.coverage_map import CoverageMap, FunctionCoverage
from scripts.testing.selection import select
from scripts.testing.statements import IMPORT_TIME, by_scope, fingerprint

# The comment of a statement has a letter for each test that runs it: `a` stands for tests/test_a.py.
PRICES = '''
"""Prices."""
from math import ceil

TAX = 19
RATES = {"standard": TAX}

def price(net, export=False):
    if export:  # a b c
        note = "exported"  # a
        return net  # a
    elif net < 0:  # b c
        raise ValueError(net)
    else:
        net += 1  # b c
    return net  # b c

def rounded(net):
    return ceil(net)  # c

def unused():
    return 0

class Basket:
    size: int = 0

    def add(self):
        self.size += 1  # d
'''
BILLS = """
from orchestra.shop.prices import RATES

def bill(with_tax):
    if with_tax:  # e f
        return RATES["standard"]  # e
    return 0  # f
"""
TEXTS = {
    "orchestra/shop/prices.py": PRICES,
    "orchestra/shop/bills.py": BILLS,
    "orchestra/mail/send.py": "def send():\n    return 1  # g\n",
    "tests/helper.py": 'EXAMPLE = ROOT / "examples" / "web.yaml"',
    "tests/outer.py": "from tests import (\n    helper,\n)",
    "tests/inner/conftest.py": "",
    "tests/inner/test_h.py": 'DATA = HERE / "samples"',
    **{f"tests/test_{letter}.py": "" for letter in "abcdef"},
    "tests/test_g.py": "from tests.outer import something",
}
TESTS = sorted(path for path in TEXTS if "/test_" in path)
EVERYTHING = "abcdefgh"


def recorded(texts):
    def tests_of(line):
        letters = line.partition("#")[2].split()
        return sum(1 << TESTS.index(f"tests/test_{letter}.py") for letter in letters)

    coverage = CoverageMap(TESTS, {})
    for path, text in texts.items():
        lines = text.splitlines()
        coverage.files[path] = {
            name: FunctionCoverage(
                fingerprint(body), [tests_of(lines[each.node.lineno - 1]) for each in body]
            )
            for name, body in by_scope(text).items()
            if name != IMPORT_TIME
        }
    return coverage


COVERAGE = recorded({path: text for path, text in TEXTS.items() if path.startswith("orchestra/")})


def edited(old, new, before=PRICES, texts=TEXTS):
    assert before.count(old) == 1
    path = "orchestra/shop/prices.py"
    return select({path: before}, texts | {path: before.replace(old, new)}, COVERAGE)


def letters(selection):
    return "".join(sorted(path[-4] for path in selection.closeness))


@pytest.mark.parametrize(
    ("old", "new", "expected"),
    [
        pytest.param('"""Prices."""', '"""Other words."""  # and a comment', "", id="prose"),
        pytest.param("ceil(net)", "ceil(\n        net,\n    )", "", id="layout"),
        pytest.param('"exported"', '"sent"', "a", id="statement"),
        pytest.param("net += 1", "net += True", "bc", id="equal constant of another type"),
        pytest.param("if export:", "if not export:", "abc", id="condition"),
        pytest.param("net < 0", "net <= 0", "bc", id="elif"),
        pytest.param('        note = "exported"  # a\n', "", "a", id="deletion"),
        pytest.param("return net  # a", "net = 0\n        return net", "a", id="insertion"),
        pytest.param("net += 1", "net = 0\n        net += 1", "bc", id="insertion that opens a block"),
        pytest.param(
            "    return net  # b c", "    net = 0\n    return net", "abc", id="insertion after a block"
        ),
        pytest.param("export=False", "export=True", "abc", id="default of a parameter"),
        pytest.param("def rounded", "@cache\ndef rounded", "c", id="decorator"),
        pytest.param("def rounded(net):\n    return ceil(net)", "", "c", id="deleted function"),
        pytest.param("from math import", "from numpy import", "c", id="import"),
        pytest.param("ceil(net)", "floor(net)\nfrom math import floor", "c", id="import for an edit"),
        pytest.param("TAX = 19", "TAX = 7", "e", id="constant that another module uses through a table"),
        pytest.param("size: int = 0", "size: int = 1", "d", id="field"),
        pytest.param(
            "    def add", "    def __len__(self):\n        return 0\n    def add", "d", id="special method"
        ),
        pytest.param("ceil(net)  # c", "up(net)\ndef up(net):\n    return ceil(net)", "c", id="new function"),
    ],
)
def test_an_edit_selects_the_tests_that_can_meet_it(old, new, expected):
    selection = edited(old, new)
    assert (letters(selection), selection.notes) == (expected, [])


@pytest.mark.parametrize(
    ("old", "new", "expected", "note"),
    [
        ("ValueError", "KeyError", "abc", "no test is known to run the edited lines of price"),
        ("import ceil", "import ceil, floor", "abcd", "does something else when it is imported"),
        ("return 0", "return 1", "abcd", "no test is known to call unused"),
        ("TAX = 19", "TAX = 19\nprint(TAX)", "abcd", "does something else when it is imported"),
    ],
)
def test_what_coverage_cannot_tell_selects_more_and_says_so(old, new, expected, note):
    selection = edited(old, new)
    assert letters(selection) == expected
    assert note in "".join(selection.notes)


def test_a_function_that_has_changed_since_the_record_selects_all_its_callers():
    selection = edited('"exported"', '"sent"', PRICES.replace("net += 1", "net += 2"))
    assert letters(selection) == "abc"
    assert "has changed since it was recorded" in selection.notes[0]


def test_a_file_that_is_newer_than_the_record_selects_the_tests_of_its_package():
    path = "orchestra/shop/coupons.py"
    selection = select({path: "def f():\n    return 1"}, TEXTS | {path: "def f():\n    return 2"}, COVERAGE)
    assert letters(selection) == "abcdef"
    assert selection.notes == [
        f"f in {path} is newer than the recorded coverage, so all tests of orchestra/shop/ count"
    ]


def test_tests_that_are_newer_than_the_record_always_count():
    selection = edited('"exported"', '"sent"', texts=TEXTS | {"tests/test_z.py": ""})
    assert letters(selection) == "az"
    assert "newer than the recorded coverage" in selection.notes[0]


def test_a_deleted_module_selects_the_tests_of_its_functions_and_of_its_users():
    path = "orchestra/shop/prices.py"
    remaining = {other: text for other, text in TEXTS.items() if other != path}
    assert letters(select({path: PRICES}, remaining, COVERAGE)) == "abcde"


@pytest.mark.parametrize(
    ("path", "expected"),
    [
        ("tests/test_b.py", "b"),
        ("tests/test_deleted.py", ""),
        ("tests/helper.py", "g"),
        ("examples/web.yaml", "g"),
        ("tests/inner/samples/one.json", "h"),
        ("tests/inner/conftest.py", "h"),
        ("orchestra/mail/templates/letter.html", "g"),
        ("docs/prices.md", ""),
        ("pyproject.toml", EVERYTHING),
        ("protos/orchestra/pb/api_v1.proto", EVERYTHING),
        ("unheard-of.cfg", EVERYTHING),
    ],
)
def test_other_files_select_the_tests_that_refer_to_them(path, expected):
    selection = select({path: ""}, TEXTS, COVERAGE)
    assert letters(selection) == expected
    assert selection.is_everything == (expected == EVERYTHING)
    assert selection.notes or not selection.is_everything


def test_tests_that_run_more_of_the_edited_function_come_first_unless_they_are_expensive():
    selection = edited("if export:", "if not export:")
    assert selection.in_order({})[0] == "tests/test_a.py"
    assert selection.in_order({"tests/test_a.py": Cost(100.0, 100.0)})[-1] == "tests/test_a.py"


def test_the_map_is_read_back(tmp_path):
    (tmp_path / "tests").mkdir()
    COVERAGE.save(tmp_path)
    assert CoverageMap.load(tmp_path) == COVERAGE
