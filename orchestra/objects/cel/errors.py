"""The errors of compiling and evaluating CEL expressions.

The messages are those of cel-go, which Kubernetes uses, because API clients may match on their text.
"""

from collections.abc import Sequence
from typing import Final

# A compile error: its character offset in the expression, and its message.
Issue = tuple[int, str]

_ISSUES_SHOWN_MAX: Final = 10
# A longer message is truncated, and a longer line of the expression is not shown.
_LINE_LENGTH_MAX: Final = 4096


class CompileError(Exception):
    """An expression does not compile. The message is what Kubernetes puts after `compilation failed: `."""


class SourceError(Exception):
    """Ends parsing at the first issue. The parser turns it into a CompileError, which shows the line."""

    def __init__(self, offset: int, message: str) -> None:
        super().__init__(message)
        self.issue: Issue = (offset, message)


class EvalError(Exception):
    """The evaluation of an expression failed, for example with `no such key: x`."""


class CostLimitExceeded(EvalError):
    """A single evaluation has exceeded the cost limit for one expression."""

    def __init__(self) -> None:
        super().__init__("operation cancelled: actual cost limit exceeded")


class OutOfBudget(EvalError):
    """The total cost of several evaluations, such as one object's validation rules, is over its limit."""

    def __init__(self) -> None:
        super().__init__(
            "validation failed due to running out of cost budget, no further validation rules will be run"
        )


def no_overload_error() -> EvalError:
    """Returns the error for a function that was called with arguments of the wrong types."""
    return EvalError("no such overload")


def compile_error_at(text: str, issues: Sequence[Issue]) -> CompileError:
    """Returns a CompileError that shows each issue with its line of the expression `text`, and a caret."""
    lines = []
    for offset, message in sorted(issues, key=lambda issue: issue[0])[:_ISSUES_SHOWN_MAX]:
        line_start = text.rfind("\n", 0, offset) + 1
        line_number = text.count("\n", 0, offset) + 1
        column = offset - line_start
        line = text[line_start:].partition("\n")[0].replace("\t", " ")
        lines.append(f"ERROR: <input>:{line_number}:{column + 1}: {message[:_LINE_LENGTH_MAX]}")
        if 0 < len(line) <= _LINE_LENGTH_MAX:
            lines += [f" | {line}", f" | {'.' * column}^"]
    if len(issues) > _ISSUES_SHOWN_MAX:
        lines.append(f"{len(issues) - _ISSUES_SHOWN_MAX} more errors were truncated")
    return CompileError("\n".join(lines))
