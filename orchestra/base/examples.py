"""Finds the example manifests and programs that come with Orchestra.

A checkout has them in `examples/`. `setup.py` copies that folder into the wheel as `orchestra/examples`, and
`orchestra fleet` does the same for the releases that it installs.
"""

from pathlib import Path

import orchestra

FOLDER_NAME = "examples"


def examples_folder() -> Path:
    """Returns the folder with the examples: the one in the package, or else the checkout's."""
    package = Path(orchestra.__file__).resolve().parent
    is_checkout = not (package / FOLDER_NAME).is_dir() and (package.parent / "pyproject.toml").is_file()
    return (package.parent if is_checkout else package) / FOLDER_NAME


def example_files() -> dict[str, Path]:
    """Returns the files of the examples in alphabetical order, by relative paths such as "app/main.py"."""
    folder = examples_folder()
    found = {}
    for path in sorted(folder.rglob("*")):
        relative = path.relative_to(folder)
        # pip compiles the examples' Python files when it installs them.
        if path.is_file() and "__pycache__" not in relative.parts:
            found[relative.as_posix()] = path
    return found


def shipped_example(name: str) -> Path | None:
    """Returns the example that a path such as "examples/web.yaml" means to a user who has no checkout.

    Returns None for any other path, and if the current folder has its own `examples`.
    """
    parts = Path(name).parts
    if len(parts) < 2 or parts[0] != FOLDER_NAME or ".." in parts or Path(FOLDER_NAME).exists():
        return None
    path = examples_folder().joinpath(*parts[1:])
    return path if path.exists() else None
