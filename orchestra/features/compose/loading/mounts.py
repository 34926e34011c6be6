"""Parses the short syntax of volumes and devices, `[SOURCE:]TARGET[:OPTIONS]`."""

import re

from orchestra.features.compose.loading.paths import clean_unix_path
from orchestra.objects.syntax.tree import Template

# One letter before a colon is always a Windows drive, even on Linux.
_DRIVE = r"[^\W\d_]:"
_SECTION = re.compile(rf"(?:{_DRIVE})?[^:]*")
_HOST_PATH = re.compile(rf"[./~]|\\\\|{_DRIVE}")
_PROPAGATIONS = ("private", "rprivate", "shared", "rshared", "slave", "rslave")
# Hints for Docker Desktop's file sharing, which have no effect in Docker either.
_CONSISTENCIES = ("cached", "delegated", "consistent")


def parse_mount(text: str) -> tuple[dict[str, Template], list[str]]:
    """Returns the long syntax of a volume, and the options that are unknown. Raises ValueError."""
    if not text:
        raise ValueError("is empty: write SOURCE:TARGET")
    # Docker Compose does not split a text of one or two bytes, such as "/a" or "c:".
    if len(text) <= 2 and text.isascii():
        return {"type": "volume", "target": clean_unix_path(text)}, []
    sections = _split(text)
    # A single section is the target of an anonymous volume.
    source = sections.pop(0) if len(sections) > 1 else ""
    target = sections[0]
    options = sections[1] if len(sections) > 1 else ""

    mount: dict[str, Template] = {"target": clean_unix_path(target)}
    bind: dict[str, Template] = {}
    volume: dict[str, Template] = {}
    unknown = []
    for option in options.split(","):
        if option in ("ro", "rw"):
            mount["read_only"] = option == "ro"
        elif option == "nocopy":
            volume["nocopy"] = True
        elif option in _PROPAGATIONS:
            bind["propagation"] = option
        elif option in ("z", "Z"):
            bind["selinux"] = option
        elif option and option not in _CONSISTENCIES:
            unknown.append(option)

    is_bind = _HOST_PATH.match(source) is not None
    mount["type"] = "bind" if is_bind else "volume"
    if source:
        mount["source"] = source
    if is_bind or bind:
        mount["bind"] = bind
    if volume or not is_bind:
        mount["volume"] = volume
    return mount, unknown


def _split(text: str) -> list[str]:
    sections: list[str] = []
    position = 0
    while position <= len(text):
        match = _SECTION.match(text, position)
        if match is None or not match[0]:
            raise ValueError(f'"{text}" has an empty part: write SOURCE:TARGET, and check its variables')
        if len(sections) == 3:
            raise ValueError(f'"{text}" has too many colons: write SOURCE:TARGET:OPTIONS')
        sections.append(match[0])
        position = match.end() + 1
    return sections


def parse_device(text: str) -> dict[str, Template]:
    """Returns the long syntax of a device. Raises ValueError."""
    source, *rest = text.split(":", 3)
    if len(rest) > 2:
        raise ValueError(f'"{text}" has too many colons: write SOURCE:TARGET:PERMISSIONS, or the long syntax')
    target = rest[0] if rest else ""
    return {"source": source, "target": target or source, "permissions": rest[1] if len(rest) == 2 else "rwm"}
