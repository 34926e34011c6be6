"""0.5.0 did not record where a kubeconfig's entries came from. Their default name shows it."""

import re
from collections.abc import Iterable

_DEFAULT_SERVER = "127.0.0.1:7070"


def origin_from_name(name: str, masters: Iterable[str]) -> tuple[str, str]:
    """Returns the master or else the context that entries are named after. The other of the two is ""."""
    for master in masters:
        default = "orchestra" if master == _DEFAULT_SERVER else re.sub(r"[^\w.]+", "-", f"orchestra-{master}")
        if name == default:
            return master, ""
    prefix, _, context = name.partition("-")
    return "", context if prefix == "orchestra" else ""
