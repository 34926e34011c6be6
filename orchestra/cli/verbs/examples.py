"""Implements `orchestra examples`, which lists, prints or copies the examples that come with Orchestra."""

import re
import textwrap
from pathlib import Path

from orchestra.base.errors import OrchestraError, UsageError
from orchestra.base.examples import FOLDER_NAME, example_files, examples_folder
from orchestra.cli.command import Command
from orchestra.cli.flags import Flag
from orchestra.cli.printing.tabs import align
from orchestra.cli.session import Session

_SUMMARY_CHARS_MAX = 84


async def _examples(session: Session) -> int:
    files = example_files()
    if not files:
        raise OrchestraError(f"this installation has no examples in {examples_folder()}")
    selected = {name: path for wanted in session.arguments for name, path in _select(files, wanted).items()}
    if session.options.copy:
        _copy(session, selected or files)
    elif selected:
        session.write("---\n".join(path.read_text(encoding="utf-8") for path in selected.values()))
    else:
        rows = [
            f"{FOLDER_NAME}/{name}\t{summary_of(path.read_text(encoding='utf-8'))}"
            for name, path in files.items()
        ]
        session.print_line("\n".join(line.rstrip() for line in align("\n".join(rows)).split("\n")))
        session.print_line(
            "\nTo run one:            orchestra up -d -f examples/web.yaml\n"
            "To read one:           orchestra examples web.yaml\n"
            "To copy them here:     orchestra examples --copy"
        )
    return 0


def _select(files: dict[str, Path], wanted: str) -> dict[str, Path]:
    """Returns the files of one example, which may be named without its folder and its extension."""
    stem = wanted.removeprefix(f"{FOLDER_NAME}/").removesuffix("/")
    found = {
        name: path
        for name, path in files.items()
        if stem in (name, name.rpartition(".")[0]) or name.startswith(f"{stem}/")
    }
    if not found:
        raise UsageError(f'there is no example "{wanted}": see orchestra examples')
    return found


def summary_of(text: str) -> str:
    """Returns the first sentence of the comment or the docstring that opens a file, or ""."""
    opening = re.search(r'\A(?:#!.*\n)?(?:((?:(?:#|//) .*\n)+)|"""(.*))', text)
    if opening is None:
        return ""
    lines = re.sub(r"(?m)^(?:#|//) ", "", (opening[1] or opening[2]).removesuffix('"""'))
    comment = " ".join(lines.split())
    return textwrap.shorten(re.split(r"(?<=\.) ", comment)[0], _SUMMARY_CHARS_MAX, placeholder="...")


def _copy(session: Session, files: dict[str, Path]) -> None:
    """Copies examples into ./examples. A file that exists is never overwritten."""
    folder = Path(FOLDER_NAME)
    copied = 0
    for name, source in files.items():
        content = source.read_bytes()
        target = folder / name
        target.parent.mkdir(parents=True, exist_ok=True)
        try:
            with target.open("xb") as file:
                file.write(content)
        except FileExistsError:
            if not target.is_file() or target.read_bytes() != content:
                session.warn(f"warning: {target} exists and differs from the example, so it is left as it is")
            continue
        if content.startswith(b"#!"):
            target.chmod(target.stat().st_mode | 0o100)
        copied += 1
    session.print_line(f"Copied {copied} of {len(files)} files to ./{folder}")


COMMANDS = (
    Command(
        name="examples",
        summary="List, print or copy the examples that come with Orchestra. If the current folder has no "
        "`examples`, a path such as that in `orchestra apply -f examples/web.yaml` means the example "
        "that comes with Orchestra.",
        usage="[NAME...] [--copy]",
        flags=(Flag("copy", "Copy the examples into ./examples. No file is overwritten.", type="bool"),),
        examples="""
    # List them
    orchestra examples

    # Start a manifest of your own from one
    orchestra examples web.yaml > mine.yaml

    # Copy all of them to ./examples
    orchestra examples --copy
    """,
        run=_examples,
    ),
)
