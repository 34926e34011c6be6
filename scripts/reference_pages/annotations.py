"""Generates the reference page of the annotations, labels and other names under `orchestra.dev/`.

The descriptions are in `annotations.yaml`. The page is generated only if that table has exactly the names that
occur as string literals in the product's source, so a new name cannot be forgotten.
"""

import re
from collections.abc import Iterable, Mapping
from pathlib import Path
from typing import Final, NamedTuple

import yaml

from scripts.reference_pages.markdown import IncompleteSource, code, page, product_sources, table

_TABLE: Final = "orchestra/objects/own_names/annotations.yaml"
# A string literal that is one name, or a prefix of names such as "health.orchestra.dev/".
_LITERAL: Final = re.compile(r"""["'](orchestra\.dev/[\w.-]+|[\w.-]+\.orchestra\.dev/[\w.-]*)["']""")


class _Entry(NamedTuple):
    """The description of one name. `annotations.yaml` explains the fields."""

    where: str
    by: str
    means: str
    see: str = ""
    suffix: str = ""
    values: str = ""
    per_container: str = ""


def names_in(sources: Mapping[str, str]) -> dict[str, str]:
    """Returns the names in some modules, each with the path of one module that has it."""
    return {
        name: path
        for path, text in sources.items()
        if "orchestra.dev/" in text
        for name in _LITERAL.findall(text)
    }


def check_complete(described: Iterable[str], in_source: Mapping[str, str]) -> None:
    """Raises IncompleteSource unless the described names are those in the source."""
    names = set(described)
    problems = [f"add {name}, which {path} uses" for name, path in in_source.items() if name not in names]
    problems += [f"remove {name}, which no module uses" for name in sorted(names - in_source.keys())]
    if problems:
        raise IncompleteSource(f"edit {_TABLE}, and run ./scripts/reference: {'; '.join(problems)}")


def annotations_page() -> str:
    """Returns the page. Raises: IncompleteSource."""
    text = (Path(__file__).parents[2] / _TABLE).read_text(encoding="utf-8")
    content = yaml.load(text, Loader=yaml.CBaseLoader)
    sections = content["sections"]
    listed = [name for section in sections for name in section["names"]]
    check_complete([*listed, *content["unlisted"]], names_in(product_sources()))
    blocks = [content["introduction"].strip()]
    for section in sections:
        rows = [_row(name, _Entry(**fields)) for name, fields in sorted(section["names"].items())]
        blocks += [
            f"## {section['title']}",
            section.get("introduction", "").strip(),
            table(("Name", "On", "Set by", "Meaning"), rows),
        ]
    return page("Annotations and labels", _TABLE, blocks)


def _row(name: str, entry: _Entry) -> tuple[str, ...]:
    shown = code(name + entry.suffix)
    return (f"[{shown}](../{entry.see})" if entry.see else shown, entry.where, entry.by, entry.means)
