"""Regular expressions that are compiled at their first use.

Compiling a pattern takes 0.1 to 0.5 ms, and a process uses only a few of the patterns in its modules. Modules
that Orchestra's servers or commands import at every start therefore use `lazy_pattern` in place of
`re.compile`.

Write `pattern.sub(...)`, not `re.sub(pattern, ...)`: the functions of `re` do not accept a lazy pattern.
"""

import re
from typing import TYPE_CHECKING


class _LazyPattern:
    """A proxy for an `re.Pattern`."""

    def __init__(self, pattern: str | bytes, flags: int = 0) -> None:
        self.pattern = pattern
        self._flags = flags

    def __getattr__(self, name: str) -> object:
        """Gets an attribute of the compiled pattern, and caches it on this object."""
        value = getattr(re.compile(self.pattern, self._flags), name)
        setattr(self, name, value)
        return value


# Type checkers see `re.compile`, so that they treat the result as an `re.Pattern`.
if TYPE_CHECKING:
    lazy_pattern = re.compile
else:
    lazy_pattern = _LazyPattern
