"""Writes the generated pages of docs/reference that have changed. `./scripts/reference` runs this module."""

import sys

from scripts.installer.programs import ROOT
from scripts.reference_pages.markdown import IncompleteSource
from scripts.reference_pages.pages import FOLDER, PAGES


def main() -> int:
    """Returns the exit code."""
    if sys.argv[1:]:
        print("usage: ./scripts/reference", file=sys.stderr)
        return 2
    code = 0
    for name, generate in PAGES.items():
        path = FOLDER / name
        try:
            text = generate()
        except IncompleteSource as error:
            print(f"cannot generate {name}: {error}", file=sys.stderr)
            code = 1
            continue
        if not path.exists() or path.read_text(encoding="utf-8") != text:
            path.write_text(text, encoding="utf-8", newline="\n")
            print(f"wrote {path.relative_to(ROOT)}")
    return code


if __name__ == "__main__":
    sys.exit(main())
