"""Regular expressions that are compiled at their first use.

Compiling a pattern takes 0.1 to 0.5 ms, and a process uses only a few of the patterns in its modules. Modules
that every master, agent or command imports therefore use `lazy_pattern` in place of `re.compile`.

Call the methods of the result. The functions of `re`, such as `re.sub(pattern, ...)`, do not accept it.
"""

import re
from typing import TYPE_CHECKING


class _LazyPattern:
    """Stands in for an `re.Pattern`."""

    def __init__(self, pattern: str | bytes, flags: int = 0) -> None:
        self.pattern = pattern
        self._flags = flags

    def __getattr__(self, name: str) -> object:
        """Takes an attribute from the compiled pattern, and stores it so that Python finds it from now on."""
        value = getattr(re.compile(self.pattern, self._flags), name)
        setattr(self, name, value)
        return value


if TYPE_CHECKING:
    lazy_pattern = re.compile
else:
    lazy_pattern = _LazyPattern
