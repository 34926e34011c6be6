"""Configures agents to pull through the cache."""

import json
from typing import Final

USERNAME: Final = "node"


def registries_file(address: str, secret: str) -> str:
    """Returns the text of a registries.yaml that makes the cache at HOST:PORT the mirror of every registry.

    `secret` gives access to the user's private images, so only the user may be able to read the file.
    """
    settings = {
        "mirrors": {"*": {"endpoint": [f"http://{address}"]}},
        "configs": {address: {"auth": {"username": USERNAME, "password": secret}}},
    }
    return json.dumps(settings, indent=2) + "\n"
