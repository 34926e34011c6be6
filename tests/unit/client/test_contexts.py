"""The quick reader of the configuration file agrees with the reader of all YAML, or leaves the file to it."""

from hypothesis import example, given
from hypothesis import strategies as st

from orchestra.client.context_writing import config_content, config_text
from orchestra.client.contexts import Config, Context, read_plain
from orchestra.objects.syntax.documents import read_value

WORDS = st.sampled_from(
    "a b home Null yes N 1 010 0x1f 0o7 1e3 1_0 1:30 1.2.3.4:5 2001-01-01 2001-01-01T1:1:1Z 7k.q a: a:b a,b <<".split()  # noqa: SIM905
) | st.text("a19xgZ.:=+/-_,@#' \t", max_size=5)
LINES = st.tuples(st.sampled_from(["", "  ", "    ", " "]), WORDS, st.none() | WORDS).map(
    lambda parts: f"{parts[0]}{parts[1]}:{'' if parts[2] is None else ' ' + parts[2]}\n"
)


def test_a_file_that_orchestra_wrote_is_read_quickly() -> None:
    contexts = {
        "home": Context("10.0.0.5:7070,10.0.0.6:7070", "web", b"-----BEGIN", token="4abc2k7d.abcdefg234567"),
        "ada@work": Context("master.example.org:7070", certificate=b"-----BEGIN", key=b"-----BEGIN"),
    }
    config = Config("", "home", contexts)
    assert read_plain(config_text(config).encode()) == config_content(config)


@given(st.lists(LINES, max_size=4).map("".join))
@example("a:\nb: c\n")
@example("a:\n  b:\n")
@example("a: b\na: c\n")
@example("a: b\n  c: d\n")
@example("a:\n  b:\n    c: d\n  e: f\ng: h")
@example("a: 0x1f\n")
@example("a: Off\n")
def test_it_never_reads_another_value(text: str) -> None:
    if (found := read_plain(text.encode())) is not None:
        assert found == read_value(text.encode())
