"""What a released version printed of its store, and what today's code prints of the same."""

import io
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import yaml

from orchestra.cli.main import run

# Only the folder of a secure cluster has this file.
KEYS = "backup.snapshot.keys"
Objects = dict[tuple[str, str, str], Any]


async def printed(server: str, *words: str) -> str:
    """What a command prints, having succeeded."""
    out, err = io.StringIO(), io.StringIO()
    assert await run([*words, "--server", server], out=out, err=err) == 0, err.getvalue()
    return out.getvalue()


def objects(text: str) -> Objects:
    """The objects of a printed list by kind, namespace and name.

    The nodes' Leases are left out: they are not stored, but derived from the Nodes.
    """
    found = {}
    for each in yaml.load(text, yaml.CSafeLoader)["items"]:
        metadata = each["metadata"]
        key = each["kind"], metadata.get("namespace", ""), metadata["name"]
        if key[:2] != ("Lease", "kube-node-lease"):
            found[key] = each
    return found


def released_objects(release: Path) -> Objects:
    """What `get -A -o yaml` printed at the release."""
    return objects((release / "objects.yaml").read_text(encoding="utf-8"))


def kinds(found: Objects) -> str:
    """Returns the argument with which `get` lists the kinds of these objects."""
    return ",".join(sorted({kind.lower() for kind, _, _ in found}))


def lost(before: Any, now: Any, at: str = "") -> Iterator[str]:
    """What was there and is not, or is another value. A field that has come since is no loss."""
    if isinstance(before, dict) and isinstance(now, dict):
        for name, value in before.items():
            if name in now:
                yield from lost(value, now[name], f"{at}.{name}")
            else:
                yield f"{at}.{name} is gone"
    elif isinstance(before, list) and isinstance(now, list) and len(before) == len(now):
        for number, (value, there) in enumerate(zip(before, now, strict=True)):
            yield from lost(value, there, f"{at}[{number}]")
    elif before != now:
        yield f"{at}: {before!r} became {now!r}"
