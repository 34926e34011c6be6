"""Written YAML is read back the same, by this package and by other parsers."""

import pytest
import yaml
from hypothesis import example, given
from hypothesis import strategies as st

from orchestra.objects.manifests import load_documents
from orchestra.objects.syntax.kyaml_writer import kyaml_text
from orchestra.objects.syntax.tree import Budget
from orchestra.objects.syntax.yaml_reader import read_yaml
from orchestra.objects.syntax.yaml_writer import yaml_text
from orchestra.pb import core

# Words and characters with a meaning in YAML 1.1 or 1.2, to build strings from.
PARTS = [
    *"yn~=<>-+._:#?,!&*%@`|'\"\\/[]{}0179eExXob \t\n\r\x00\x07\x1f\x7f\x85\x9f\xa0\u200b\u2028\u2029\ufeff\ufffd\uffff",
    *(
        "08",
        "0o644",
        "0777",
        "0x1F",
        "0b11",
        "1e3",
        "1.5e+3",
        "1_000",
        "12:30:45",
        "2001-01-01",
        "T01:02:03Z",
        ".inf",
    ),
    *(
        "<<",
        "null",
        "Null",
        "yes",
        "Off",
        "TRUE",
        ".nan",
        "---",
        "...",
        "\n---\n",
        " #",
        ": ",
        "- ",
        "\n\n",
        "\r\n",
    ),
    *("a", "word", "10.0.0.1", "é", "世界", "\U0001f600", "{{ x }}", "w " * 60),
]
TEXTS = st.lists(st.sampled_from(PARTS), max_size=6).map("".join) | st.text(max_size=12)
NUMBERS = st.integers(-(2**63), 2**63 - 1) | st.floats(allow_nan=False, allow_infinity=False)
VALUES = st.recursive(
    TEXTS | NUMBERS | st.booleans() | st.none(),
    lambda inner: st.lists(inner, max_size=4) | st.dictionaries(TEXTS, inner, max_size=4),
    max_leaves=12,
)


def _exact(value):
    """The value with its types, because 1, 1.0 and True are equal in Python."""
    if isinstance(value, dict):
        return {key: _exact(member) for key, member in value.items()}
    if isinstance(value, list):
        return [_exact(member) for member in value]
    return type(value), value


@pytest.mark.parametrize("write", [yaml_text, kyaml_text])
@given(value=st.dictionaries(TEXTS, VALUES, min_size=1, max_size=4))
@example(value={"k" * 2000: "long"})
@example(value={"//": None})
def test_every_value_survives_writing_and_reading(write, value):
    text = write(value)
    (document,) = read_yaml(text, Budget())
    assert not document.problems
    assert _exact(document.root.plain()) == _exact(value)
    for loader in (yaml.SafeLoader, getattr(yaml, "CSafeLoader", yaml.SafeLoader)):
        assert _exact(yaml.load(text, loader)) == _exact(value)


@given(TEXTS)
def test_every_string_of_a_config_map_survives_its_manifest(text):
    manifest = {"apiVersion": "v1", "kind": "ConfigMap", "metadata": {"name": "a"}, "data": {"k": text}}
    loaded = load_documents(yaml_text(manifest).encode(), "a.yaml")
    assert not loaded.problems
    (found,) = loaded.objects
    assert isinstance(found.obj, core.ConfigMap)
    assert found.obj.data["k"] == text


@pytest.mark.parametrize(
    "word",
    [
        # Go's yaml.v2 and yaml.v3, and ruamel.yaml, read these as numbers, booleans, dates or merge keys.
        *(
            "08",
            "0777",
            "0o644",
            "0o+1",
            "0b-1",
            "0_x1F",
            "+_1",
            "1_000",
            "1e3",
            "1e_+3",
            "-1e-5",
            ".5",
            "5.",
            "+",
            "-",
        ),
        *(
            "1:30",
            "12:30:45",
            "2001-01-01",
            "2001-1-1 1:2:3",
            "2001-01-01T00:00:00Z",
            ".inf",
            "-.INF",
            ".nan",
        ),
        *("y", "N", "yes", "off", "TRUE", "null", "~", "=", "<<", ""),
    ],
)
def test_words_that_some_parser_reads_as_another_value_are_quoted(word):
    assert yaml_text({"a": word}) == f'a: "{word}"\n'
    assert yaml_text({word: "a"}) == f'"{word}": a\n'


@pytest.mark.parametrize(
    "word",
    [
        "10.0.0.1",
        "10.0.0.1:80",
        "1.21.3",
        "100m",
        "25%",
        "-c",
        "--port=80",
        "/a:b",
        "a#b",
        "5e3f-1",
        "_1",
        "e5",
        "nginx:1",
    ],
)
def test_other_words_are_not_quoted(word):
    assert yaml_text({"a": [word]}) == f"a:\n- {word}\n"


@pytest.mark.parametrize(
    ("text", "written"),
    [
        ("server {\n\tlisten 80;\n}\n", "a: |\n  server {\n  \tlisten 80;\n  }\n"),
        ("\tx\ny", "a: |2-\n  \tx\n  y\n"),
        ("\nx\n\n", "a: |2+\n\n  x\n\n"),
        ("x  \ny", 'a: "x  \\ny"\n'),
        ("x\r\ny", 'a: "x\\r\\ny"\n'),
        ("wait\x85more", 'a: "wait\\u0085more"\n'),
    ],
)
def test_several_lines_are_written_as_a_block(text, written):
    assert yaml_text({"a": text}) == written


def test_kyaml_has_the_layout_of_kubectl():
    value = {"a/b": [{"no": 1}, {}], "list": ["x", None], "text": "one\n  two"}
    assert kyaml_text(value).splitlines() == [
        "---",
        "{",
        "  a/b: [{",
        '    "no": 1,',
        "  }, {}],",
        "  list: [",
        '    "x",',
        "    null,",
        "  ],",
        '  text: "\\',
        "     one\\n\\",
        "    \\  two\\",
        '    ",',
        "}",
    ]
