"""The manual stays usable: its links and the code's references to it lead somewhere, and its index is whole."""

import os
import re
from collections.abc import Iterator
from pathlib import Path

import pytest

from orchestra.apiserver import ObjectStore
from orchestra.cli.command import global_help
from tests.manual_clock import ManualClock
from tests.memory_store import MemoryStore
from tests.unit.api.rest.asking import Rest
from tests.unit.cli.every_command import every_command

ROOT = Path(__file__).resolve().parents[2]
PAGES = [ROOT / "README.md", ROOT / "CHANGELOG.md", *sorted((ROOT / "docs").rglob("*.md"))]
INDEX = ROOT / "docs/README.md"
PAGES_ON_RELEASES = (ROOT / "CHANGELOG.md", ROOT / "docs/how-to/upgrading.md")
# The number of one of Orchestra's releases. It is no part of an address, and no `v1.2.3` of a command's output.
RELEASE = re.compile(r"(?<![\w.])0\.\d+\.\d+(?!\.?\d)")
SOURCE_FOLDERS = ("orchestra", "agents", "protos", "scripts", "examples", "tests")
# These have the names of other projects' pages, or made-up names.
FOREIGN_SOURCES = ("tests/testdata/", "tests/unit/test_docs.py", "scripts/comparisons/chart_sources.tsv")
# As in `docs/how-to/masters.md#broken-links`, or `"Broken links" in docs/how-to/masters.md`.
PAGE_REFERENCE = re.compile(
    r"""(?:"(?P<heading>[A-Z][^"\n]*)"\ in\ )?(?<![\w/-])
        (?P<page>docs/[\w/-]+\.md|(?:README|CHANGELOG|CONTRIBUTING)\.md)(?:\#(?P<anchor>[\w-]+))?""",
    re.VERBOSE,
)


def links(path: Path) -> list[tuple[Path, str]]:
    """Returns the file and the anchor of each link of a page that stays in the repository."""
    found = re.findall(r"\]\((?!https://)([^)#]*)#?([^)]*)\)", path.read_text(encoding="utf-8"))
    return [((path.parent / file).resolve() if file else path, anchor) for file, anchor in found]


def anchors(path: Path) -> list[str]:
    """Returns the anchors that GitHub makes of a page's headings."""
    text = re.sub(r"```.*?```", "", path.read_text(encoding="utf-8"), flags=re.DOTALL)
    headings = re.findall(r"^#+ (.*)", text, re.MULTILINE)
    return [anchor_of(heading) for heading in headings]


def anchor_of(heading: str) -> str:
    return re.sub(r"[^\w -]", "", heading.lower()).replace(" ", "-")


@pytest.mark.parametrize("path", [*PAGES, ROOT / "CONTRIBUTING.md"], ids=lambda path: path.name)
def test_links_lead_somewhere(path: Path) -> None:
    for file, anchor in links(path):
        assert file.exists()
        assert not anchor or anchor in anchors(file), file


def sources() -> Iterator[tuple[str, str]]:
    """Yields the path and the text of each source file that may name a page."""
    paths = [ROOT / "pyproject.toml"]
    for top in SOURCE_FOLDERS:
        for folder, subfolders, files in os.walk(ROOT / top):
            subfolders[:] = [name for name in subfolders if name not in ("__pycache__", "node_modules")]
            paths += [Path(folder, name) for name in files]
    for path in paths:
        name = path.relative_to(ROOT).as_posix()
        if not name.startswith(FOREIGN_SOURCES) and b".md" in (content := path.read_bytes()):
            yield name, content.decode(errors="replace")


def page_references(text: str) -> list[tuple[str, str]]:
    """Returns the page and the anchor, or "", of each reference in a source file."""
    # A string literal or a comment may continue on the next line.
    text = re.sub(r"""(["'])\n *f?\1""", "", text)
    text = re.sub(r"\n *(?:# |// )?", " ", text)
    return [
        (match["page"], match["anchor"] or anchor_of(match["heading"] or ""))
        for match in PAGE_REFERENCE.finditer(text)
    ]


def test_references_are_read_in_each_form() -> None:
    text = """
        # See docs/a.md#b-c, and "D, e" in
        # docs/how-to/f.md. Source: https://example.org/docs/g.md
        remedy = 'see "H" in '
            'docs/i.md'
    """
    assert page_references(text) == [("docs/a.md", "b-c"), ("docs/how-to/f.md", "d-e"), ("docs/i.md", "h")]


def test_pages_that_the_code_names_exist() -> None:
    """This covers messages, help texts, comments and scripts. Links in generated pages are checked as links."""
    named = {(source, *reference) for source, text in sources() for reference in page_references(text)}
    assert len(named) > 90
    assert len([anchor for _, _, anchor in named if anchor]) > 8
    assert "orchestra/features/diagnosis/model/volumes.py" in {
        source for source, _, anchor in named if anchor
    }
    broken = [
        f"{source}: {page}#{anchor}"
        for source, page, anchor in sorted(named)
        if not (ROOT / page).is_file() or (anchor and anchor not in anchors(ROOT / page))
    ]
    assert broken == []


def test_the_index_lists_every_page() -> None:
    listed = {file for file, _ in links(INDEX)}
    assert set(INDEX.parent.rglob("*.md")) - listed == {INDEX}


@pytest.mark.parametrize(
    "path", [path for path in PAGES if path not in PAGES_ON_RELEASES], ids=lambda path: path.name
)
def test_other_pages_leave_releases_to_the_page_on_upgrading(path: Path) -> None:
    assert RELEASE.findall(path.read_text(encoding="utf-8")) == []


def test_no_help_names_a_release() -> None:
    helps = {"options": global_help(), **{command.name: command.help() for command in every_command()}}
    assert {"up", "fleet upgrade"} <= helps.keys()
    assert [name for name, text in helps.items() if RELEASE.search(text)] == []


def names_in_protos() -> set[str]:
    """Returns the full names of the packages under `protos/`, and of their services and top-level messages."""
    names = set()
    for path in ROOT.glob("protos/**/*.proto"):
        text = path.read_text(encoding="utf-8")
        (package,) = re.findall(r"^package (\S+);", text, re.MULTILINE)
        members = re.findall(r"^(?:service|message|enum) (\w+)", text, re.MULTILINE)
        names |= {package, *(f"{package}.{member}" for member in members)}
    return names


def test_names_of_protos_exist() -> None:
    pattern = re.compile(r"(?<![\w./-])orchestra(?:\.[a-z_]+)+\.v\d\w*(?:\.[A-Z]\w*)?")
    named = {name for path in PAGES for name in pattern.findall(path.read_text(encoding="utf-8"))}
    assert "orchestra.api.v1.Objects" in named
    assert named - names_in_protos() == set()


async def served_kinds() -> set[str]:
    """Returns the kinds in the discovery documents of a master's REST API, without those of subresources."""
    clock = ManualClock()
    rest = Rest(ObjectStore(MemoryStore(clock=clock), clock=clock))
    groups = (await rest.ask("GET", "/apis")).json["groups"]
    paths = [f"/apis/{version['groupVersion']}" for group in groups for version in group["versions"]]
    kinds = set()
    for path in ["/api/v1", *paths]:
        resources = (await rest.ask("GET", path)).json["resources"]
        kinds |= {resource["kind"] for resource in resources if "/" not in resource["name"]}
    return kinds


async def test_the_table_of_kinds_lists_what_a_master_serves() -> None:
    page = (ROOT / "docs/reference/manifests.md").read_text(encoding="utf-8")
    table = page.partition("| Area | Kinds |")[2].partition("\n\n")[0]
    cells = [row.split("|")[2] for row in table.strip().splitlines()]
    listed = set(re.findall(r"\b[A-Z]\w+", " ".join(cells)))
    # Only a master with authentication serves TokenReview and the other reviews, and this one has none.
    assert {kind for kind in listed if not kind.endswith("Review")} == await served_kinds()
