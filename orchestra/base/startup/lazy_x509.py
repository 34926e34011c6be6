"""Imports `cryptography.x509` without compiling the regular expressions of its parser for RFC 4514 names.

Those expressions have character classes that span all of Unicode, which `re` compiles slowly. Compiling them
would take 3 % of the API server's start-up time, although Orchestra never parses such a name.
"""

import importlib
import re
import sys

from orchestra.base.lazy_patterns import lazy_pattern

_PARSER_MODULE = "cryptography.x509.name"


def import_x509() -> None:
    """Imports the package. The parser still works, and compiles each expression at its first use.

    Only a program's entry point may call this, because it replaces `re.compile` during the import.
    """
    standard_compile = re.compile

    def compile_or_defer(pattern: str, flags: int = 0) -> re.Pattern[str]:
        is_parser = sys._getframe(1).f_globals.get("__name__") == _PARSER_MODULE
        return lazy_pattern(pattern, flags) if is_parser else standard_compile(pattern, flags)

    re.compile = compile_or_defer  # type: ignore[assignment]
    try:
        importlib.import_module("cryptography.x509")
    finally:
        re.compile = standard_compile
