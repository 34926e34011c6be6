"""Checks the code of the dashboard's page, and makes what the repository keeps of it.

check     its format, its lint and its types
fix       formats it and applies the automatic fixes, and then checks it
vendor    bundles its libraries in the versions of scripts/dashboard/tools
pictures  runs a cluster, and takes the manual's pictures of it
"""

import json
import os
import shutil
import subprocess
import sys
import tempfile
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

from scripts.installer.programs import PAGE_TOOLS, ROOT, TOOLS, search_path

PAGE = ROOT / "orchestra/api/rest/dashboard/page"
MODULES = TOOLS / "page-tools" / "node_modules"
# Each file of page/vendor, with what it takes from the libraries.
BUNDLES = {
    "preact.js": 'export { Component, Fragment, h, render } from "preact"; export * from "preact/hooks";',
    "uplot.js": 'export { default as uPlot } from "uplot";',
    "uplot.css": '@import "uplot/dist/uPlot.min.css";',
    "xterm.js": 'export { Terminal } from "@xterm/xterm"; export { FitAddon } from "@xterm/addon-fit";',
    "xterm.css": '@import "@xterm/xterm/css/xterm.css";',
    "yaml.js": 'export { isMap, isScalar, isSeq, parseAllDocuments, Scalar, stringify } from "yaml";',
    "diff.js": 'export { diffLines } from "diff";',
    "codemirror.js": """
        export { defaultKeymap, history, historyKeymap } from "@codemirror/commands";
        export { yamlLanguage } from "@codemirror/lang-yaml";
        export { HighlightStyle, syntaxHighlighting } from "@codemirror/language";
        export { Compartment, EditorState, StateEffect, StateField, Transaction } from "@codemirror/state";
        export {
            Decoration, EditorView, highlightSpecialChars, keymap, lineNumbers, placeholder
        } from "@codemirror/view";
        export { tags } from "@lezer/highlight";
    """,
}


def _tool(name: str, *words: object, cwd: Path, given: str = "") -> subprocess.CompletedProcess[str]:
    return subprocess.run(
        [MODULES / ".bin" / name, *map(str, words)],
        cwd=cwd,
        input=given,
        env={**os.environ, "PATH": search_path()},
        capture_output=True,
        text=True,
        check=False,
    )


@contextmanager
def _workplace() -> Iterator[Path]:
    """Yields a folder with a copy of the page, in which each bundle has the types of its libraries."""
    with tempfile.TemporaryDirectory() as name:
        folder = Path(name)
        shutil.copytree(PAGE, folder / "page")
        (folder / "node_modules").symlink_to(MODULES)
        for settings in ("tsconfig.json", "biome.json"):
            shutil.copy(PAGE_TOOLS / settings, folder)
        for bundle, source in BUNDLES.items():
            (folder / "page/vendor" / bundle).write_text(source)
        yield folder


def problems(*, fixes: bool = False) -> str:
    """Returns what the checkers say of the page, or "" if they are content."""
    with _workplace() as folder:
        lint = _tool(
            "biome", "check", "--error-on-warnings", "--colors=off", *["--write"] * fixes, "page", cwd=folder
        )
        if fixes:
            shutil.copytree(
                folder / "page", PAGE, ignore=shutil.ignore_patterns("vendor"), dirs_exist_ok=True
            )
        types = _tool("tsc", "--pretty", "false", cwd=folder)
    return "".join(each.stdout + each.stderr for each in (lint, types) if each.returncode)


def vendored() -> dict[str, str]:
    """Returns the files of page/vendor as the locked libraries give them."""
    files = {}
    for name, source in BUNDLES.items():
        flags = (
            "--bundle",
            "--minify",
            "--format=esm",
            "--legal-comments=none",
            f"--loader={name.rpartition('.')[2]}",
        )
        made = _tool("esbuild", *flags, cwd=MODULES.parent, given=source)
        if made.returncode:
            raise SystemExit(made.stderr)
        files[name] = made.stdout
    # The lock file also has the libraries that these libraries use, and marks the checkers as `dev`.
    packages = json.loads((PAGE_TOOLS / "package-lock.json").read_text())["packages"]
    files["licences.txt"] = "\n\n".join(
        f"{path.removeprefix('node_modules/')} {package['version']}\n\n"
        + (MODULES.parent / path / "LICENSE").read_text()
        for path, package in packages.items()
        if path and not package.get("dev")
    )
    return files


def main(arguments: list[str]) -> int:
    """Runs one of the words above. Returns the exit code."""
    match arguments:
        case ["check" | "fix" as word]:
            found = problems(fixes=word == "fix")
            print(found or "page: format, lint and types ok")
            return bool(found)
        case ["vendor"]:
            for name, text in vendored().items():
                (PAGE / "vendor" / name).write_text(text, encoding="utf-8")
        case ["pictures"]:
            from scripts.dashboard.pictures import take_pictures

            take_pictures()
        case _:
            print(__doc__, file=sys.stderr)
            return 2
    return 0


if __name__ == "__main__":
    sys.exit(main(sys.argv[1:]))
