"""The ranges of /etc/subuid, and what users are told to install."""

import os
from pathlib import Path

import pytest
from hypothesis import given
from hypothesis import strategies as st

from orchestra.base.system import rootless
from orchestra.objects.pods.isolation import first_unmet_requirement


def test_ranges_are_found_by_name_and_by_number() -> None:
    text = "bob:100000:65536\nali:165536:65536\n# ali:1:2\n1000:300000:10\nali:165540:5\nali:x:1\nali:7:0\n"
    assert rootless.parse_id_ranges(text, ("ali", "1000")) == [(165536, 65536), (300000, 10)]
    assert rootless.parse_id_ranges(text, ("eve",)) == []


_NUMBERS = st.one_of(st.integers(-1, 50).map(str), st.integers(0, 1 << 33).map(str), st.text(max_size=3))


@given(st.lists(st.one_of(st.tuples(st.just("ali"), _NUMBERS, _NUMBERS).map(":".join), st.text())))
def test_any_file_gives_a_map_that_the_kernel_takes(lines: list[str]) -> None:
    end = 0
    for first, size in sorted(rootless.parse_id_ranges("\n".join(lines), ("ali",))):
        assert end <= first < first + size < 1 << 32
        end = first + size


def test_one_sentence_says_what_to_do(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    ids = tmp_path / "ids"
    for name in ("_USERS", "_GROUPS"):
        monkeypatch.setattr(rootless, name, ids)
    monkeypatch.setattr(rootless, "find_program", lambda name: name if name == "nft" else "")
    ids.write_text("another user:100000:65536\n")
    no_range = rootless.why_no_ids()
    assert "`sudo usermod --add-subuids 165536-231071 --add-subgids 165536-231071 " in no_range
    assert not rootless.is_problem_fixed(no_range)
    ids.write_text(f"{os.getuid()}:100000:65536\n")
    assert rootless.is_problem_fixed(no_range)
    assert rootless.why_no_ids() == (
        "the programs newuidmap, slirp4netns are missing: install the packages slirp4netns, uidmap"
    )


@pytest.mark.parametrize(
    ("need", "ids", "missing"),
    [
        ("user 999", "", "runAsUser 999"),
        ("user 1000", "", ""),
        ("user 65536", "65537", ""),
        ("user 65537", "65537", "runAsUser 65537"),
        ("privileged", "65537", "privileged"),
    ],
)
def test_a_pod_fits_if_its_user_is_in_the_range(need: str, ids: str, missing: str) -> None:
    assert first_unmet_requirement((need,), "namespaces", "1000", ids) == missing
