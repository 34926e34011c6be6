"""Programs of others that judge the wire protocol. `scripts/install NAME` puts them where tests find them."""

import pytest

from scripts.programs import TOOLS, how_to_get


def program(name: str) -> str:
    """Returns the path of a judge, or leaves out the running test if it is not installed."""
    path = TOOLS / name
    if not path.exists():
        pytest.skip(f"{name} is missing ({how_to_get(name)})")
    return str(path)
