"""Tells whether this Python has the packages that CEL needs, without loading them."""

from importlib.util import find_spec
from typing import Final

CEL_PACKAGE: Final = "cel-expr-python"
RE2_PACKAGE: Final = "google-re2"
_MODULES: Final = {CEL_PACKAGE: "cel_expr_python", RE2_PACKAGE: "re2"}


def missing_cel_packages() -> list[str]:
    return [package for package, module in _MODULES.items() if find_spec(module) is None]
