"""Lets a command believe that it runs on macOS or Windows; site/sitecustomize.py says how."""

from pathlib import Path

MACOS, WINDOWS = SYSTEMS = ("darwin", "win32")


def playing(system: str) -> dict[str, str]:
    """The variables with which a Python plays a system. For "linux" there are none."""
    if system == "linux":
        return {}
    return {"PYTHONPATH": str(Path(__file__).with_name("site")), "PLAYED_SYSTEM": system}
