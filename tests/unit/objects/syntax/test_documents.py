"""Reading text files of all encodings, and syntax errors."""

import pytest

from orchestra.objects.manifests import load_documents
from orchestra.objects.syntax.documents import read_documents, read_value
from orchestra.objects.syntax.encodings import decode_text
from orchestra.objects.syntax.tree import Budget, Unreadable

MANIFEST = "apiVersion: v1\nkind: ConfigMap\nmetadata:\n  name: größe\ndata:\n  note: 世界 😀\n"


@pytest.mark.parametrize(
    "data",
    [
        MANIFEST.encode("utf-8-sig"),
        MANIFEST.encode("utf-16"),
        MANIFEST.encode("utf-32"),
        b"\xfe\xff" + MANIFEST.encode("utf-16-be"),
        *(MANIFEST.encode(f"utf-{width}-{order}") for width in (16, 32) for order in ("le", "be")),
        MANIFEST.replace("\n", "\r\n").encode(),
        MANIFEST.replace("\n", "\r").encode(),
        MANIFEST.encode() + b"\x1a",
        MANIFEST.replace("\ndata:", "\n\ufeffdata:").encode(),
    ],
)
def test_every_encoding_decodes_to_the_same_text(data):
    assert decode_text(data) == MANIFEST


@pytest.mark.parametrize(
    ("data", "line", "said"),
    [
        (MANIFEST.encode("latin-1", "replace"), 4, "not UTF-8: byte 0xf6 at offset"),
        (("a: b\n" * 3).encode("utf-16") + b"a", 4, "not UTF-16: byte 0x61 at offset 32"),
        ("a: b\n".encode("utf-16") + b"c: de\n", 2, "mixes encodings"),
        (b"a: b\n" + "c: d\n".encode("utf-16-le"), 2, "mixes encodings"),
        ("世界: a\n".encode("utf-16-le"), 1, "not text"),
    ],
)
def test_an_unknown_encoding_is_refused_with_its_line(data, line, said):
    with pytest.raises(Unreadable, match=said) as raised:
        decode_text(data)
    assert raised.value.line == line
    assert "save the file as UTF-8" in raised.value.message


@pytest.mark.parametrize(
    "text",
    [
        "a: 1\n\t\nb: 2\n",
        "a: 1\n\t# note\nb: 2\n",
        "a:\t1\t\nb: 2\t# note\n",
        "a: 1\nb: 2\n\t",
        '{\n\t"a": 1,\n\t"b": 2\n}',
    ],
)
def test_tabs_on_empty_lines_and_before_comments_are_ignored(text):
    assert read_value(text.encode()) == {"a": 1, "b": 2}


def test_a_tab_in_a_text_stays():
    assert read_value(b"a: |\n  x\n  \ty\n  \t\n  # z\n") == {"a": "x\n\ty\n\t\n# z\n"}
    assert read_value(b"a: >\n  x\n\t\n") == {"a": "x\n"}


_SPACE = "found a no-break space (U+00A0) in the place of an ordinary space: type the space again"
_NOTHING = "found an invisible zero width space (U+200B): remove it"
_COMMENT = 'does not begin a comment here: write "#"'


@pytest.mark.parametrize(
    ("text", "said"),
    [
        ("a:\n\xa0\xa0b: c\n", f"2: {_SPACE}"),
        ("x: y\na:\xa0b\n", f"2: not YAML: {_SPACE}"),
        ("a:\n  b:\xa0c\n", f"2: {_SPACE}"),
        ("a:\n- b\n-\xa0c\n", f"3: not YAML: {_SPACE}"),
        ("a: b\n\xa0\nc: d\n", f"2: not YAML: {_SPACE}"),
        ('{"a":\xa01}', f"1: not JSON: {_SPACE}"),
        ("a: 3\u200b\n", f"1: {_NOTHING}"),
        ("a: b\nna\u200bme: c\n", f"2: {_NOTHING}"),
        ("a: *\n", '1: not YAML: a text cannot start with "*" without quotes: write "*"'),
        ("a:\n- */5 * * * * # often\n", '2: not YAML: a text cannot start with "*" without quotes: write "*/5 * * * *"'),
        ("a: &\n", '1: not YAML: a text cannot start with "&" without quotes: write "&"'),
        ('a: "C:\\Users\\x"\n', '1: not YAML: "\\U" means a special character in double quotes: put the text in single quotes'),
        ('a: "\\d+"\n', '1: not YAML: "\\d" means a special character in double quotes'),
        ("a: 'it's'\n", '1: not YAML: "s\'" follows a closing quote: put the whole text in quotes'),
        ("a: b\n...\nc: d\n", '3: not YAML: the "..." above ends the document, and text follows: remove the "..."'),
        ("a: b\n... c\n", '2: not YAML: the "..." above ends the document'),
        (" a: b\nc: d\n", "2: not YAML: the indentation does not fit the lines above"),
        ('\n// note\n{"a": "b"}\n', f'2: not YAML: "//" {_COMMENT}'),
        ('/* note */ {"a": "b"}\n', f'1: not YAML: "/*" {_COMMENT}'),
        ('{\n  // note\n  "a": "b"\n}\n', f'2: not JSON: "//" {_COMMENT}'),
        ("```yaml\na: b\n```\n", '1: not YAML: "```" is Markdown: remove the line'),
        ("a: b\n```\n", '2: not YAML: "```" is Markdown: remove the line'),
        ("a: b\n// note\nc: d\n", f'2: not YAML: "//" {_COMMENT}'),
    ],
)  # fmt: skip
def test_errors_name_line_cause_and_remedy(text, said):
    found = load_documents(text.encode(), "a.yaml").problems
    assert any(str(problem).startswith(f"a.yaml:{said}") for problem in found), list(map(str, found))


@pytest.mark.parametrize("text", ["“é\xa0!\u200f", "שלום\u200f", "10\xa0€", "a\u200bb"])
def test_invisible_characters_inside_a_string_are_kept(text):
    assert read_value(f"a: {text}\nb: '{text}\xa0'\n".encode()) == {"a": text, "b": text + "\xa0"}


@pytest.mark.parametrize("after", ["\t", " \t ", "\t# b"])
def test_a_tab_may_follow_a_separator(after):
    documents = read_documents(f"a: 1\n---{after}\nb: 2\n---\t{{c: 3}}\n".encode(), Budget())
    assert [each.root.plain() for each in documents] == [{"a": 1}, {"b": 2}, {"c": 3}]
