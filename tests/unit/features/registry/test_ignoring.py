"""Ignore files: Docker's rules for patterns, and files as any editor saves them."""

import codecs
import contextlib
import fnmatch

import pytest
from hypothesis import given
from hypothesis import strategies as st

from orchestra.features.registry.building.dockerignore import DockerIgnore
from orchestra.features.registry.building.folders import entries_of
from orchestra.features.registry.building.programs import command_of, script_problem
from orchestra.images.trees import BuildError
from tests.unit.features.registry.sources import folder


def rules(path, text):
    return DockerIgnore(folder(path, {".dockerignore": text}) / ".dockerignore")


@pytest.mark.parametrize(
    ("patterns", "left", "kept"),
    [
        ("*/temp*\ntemp?", "a/temp a/temp.txt a/temp/x tempa", "temp a/b/temp tempab"),
        ("*.md\n!README*.md\nREADME-secret.md", "a.md README-secret.md", "README.md a/b.md"),
        ("*.md\nREADME-secret.md\n!README*.md", "a.md", "README-secret.md"),
        ("**/*.key", "a.key a/b/c.key a.key/b", "a.keys"),
        ("**.key", "a.key a/b/c.key", "a.keys"),
        ("secret**", "secret secrets/a/b", "a/secret"),
        ("a/**/z", "a/z a/b/c/z/y", "a/bz z"),
        ("a/**", "a/b a/b/c", "a ab"),
        ("a/**.key", "a/b.key a/b/c.key", "b.key"),
        ("a\n!a/**.txt", "a/b.txt", "a/.txt"),
        ("[^a]x\n[b-d]y\n[!e]z", "bx cy ez !z", "ax ay fz"),
        ("  /a/  \n//b\n./c/../d\n.", "a/x b d", "c e"),
        ("# a\n #b\n\\*\n!  #b/c\n(x|y)+", "#b * (x|y)+", "a #b/c x"),
    ],
)
def test_dockers_rules(tmp_path, patterns, left, kept):
    found = rules(tmp_path, patterns)
    for each in (found, rules(tmp_path, "\n".join(found.patterns))):
        assert [path for path in f"{left} {kept}".split() if each.ignores(path)] == left.split()


@pytest.mark.parametrize("pattern", ["[a", "[]", "[a-]", "[z-a]", "a\\", "!"])
def test_a_malformed_pattern_is_refused(tmp_path, pattern):
    with pytest.raises(BuildError, match=r"line 2: .* is no pattern"):
        rules(tmp_path, f"a\n{pattern}")


@pytest.fixture(scope="module")
def scratch(tmp_path_factory):
    return tmp_path_factory.mktemp("rules")


@given(st.text("ab*?[]^-\\/!.# &~|\n\0", max_size=12), st.text("ab/", max_size=6))
def test_any_text_is_read_or_refused(scratch, text, path):
    with contextlib.suppress(BuildError):
        found = rules(scratch, text)
        assert rules(scratch, "\n".join(found.patterns)).ignores(path) == found.ignores(path) or " " in text


@given(
    st.lists(st.sampled_from(["a", "b", "?", "*a", "[ab]", "[b-c]"]), min_size=1, max_size=4),
    st.text("abc", max_size=5),
)
def test_a_name_matches_as_in_a_shell(scratch, parts, name):
    assert rules(scratch, "".join(parts)).ignores(name) == fnmatch.fnmatchcase(name, "".join(parts))


@pytest.mark.parametrize("end", ["\n", "\r\n", "\r"])
@pytest.mark.parametrize("encoding", ["utf-8", "utf-8-sig", "utf-16", "utf-16-le", "utf-16-be", "utf-32"])
@pytest.mark.parametrize("name", [".dockerignore", ".gitignore"])
def test_files_of_any_editor(tmp_path, name, encoding, end):
    texts = {name: "key\n# Schlüssel\nother\n", "Procfile": "web: run it\n# für alle\n"}
    folder(tmp_path, {name: text.replace("\n", end).encode(encoding) for name, text in texts.items()})
    folder(tmp_path, {"key": "", "other": ""})
    assert {each.name for each in entries_of(tmp_path, "")} == {f"/{name}", "/Procfile"}
    assert command_of(tmp_path, ["Procfile"]) == ["run", "it"]


@pytest.mark.parametrize(
    ("data", "words"),
    [
        (b"a\r\n" + "key\r\n".encode("utf-16-le"), "mixes encodings"),
        ("a\r\n".encode("utf-16") + b"keys\r\n", "mixes encodings"),
        ("a\nschlüssel".encode("cp1252"), "line 2: not UTF-8"),
        ("a\n# Schlüssel".encode("cp1252"), "line 2: not UTF-8"),
        (None, "link to gone"),
    ],
)
@pytest.mark.parametrize("name", [".dockerignore", ".gitignore"])
def test_a_file_that_cannot_be_read_stops_the_build(tmp_path, name, data, words):
    if data:
        folder(tmp_path, {name: data})
    else:
        (tmp_path / name).symlink_to("gone")
    with pytest.raises(BuildError, match=words):
        entries_of(tmp_path, "")


@pytest.mark.parametrize(
    ("name", "data", "word"),
    [
        ("a.sh", codecs.BOM_UTF8 + b"true\n", "mark"),
        ("a.py", "pass".encode("utf-16"), "UTF-16"),
        ("a.py", codecs.BOM_UTF8 + b"pass\r\n", ""),
    ],
)
def test_scripts_that_linux_misreads(tmp_path, name, data, word):
    flaw = script_problem(folder(tmp_path, {name: data}) / name, is_executed=False)
    assert (word in flaw, bool(flaw)) == (True, bool(word))
