"""How compiling and evaluating fail. The texts are cel-go's, because programs compare them."""

from collections.abc import Sequence
from typing import Final

# A mistake: its offset in the expression, and a message.
Issue = tuple[int, str]

_ISSUES_SHOWN: Final = 10
_LINE_SHOWN: Final = 4096


class CompileError(Exception):
    """An expression cannot be used. Its text is what Kubernetes puts after `compilation failed: `."""


class EvalError(Exception):
    """An expression has no value, such as `no such key: x`."""


class CostLimitExceeded(EvalError):
    """One evaluation cost more than one may."""

    def __init__(self) -> None:
        super().__init__("operation cancelled: actual cost limit exceeded")


class OutOfBudget(EvalError):
    """The evaluations that share a budget have used it up."""

    def __init__(self) -> None:
        super().__init__(
            "validation failed due to running out of cost budget, no further validation rules will be run"
        )


def no_overload() -> EvalError:
    """The error of a function that got values of other types than it takes."""
    return EvalError("no such overload")


def located(text: str, issues: Sequence[Issue]) -> CompileError:
    """The error that shows each issue with its line of the expression."""
    shown = []
    for offset, message in sorted(issues, key=lambda issue: issue[0])[:_ISSUES_SHOWN]:
        start = text.rfind("\n", 0, offset) + 1
        number = text.count("\n", 0, offset) + 1
        column = offset - start
        line = text[start:].partition("\n")[0].replace("\t", " ")
        shown.append(f"ERROR: <input>:{number}:{column + 1}: {message[:_LINE_SHOWN]}")
        if 0 < len(line) <= _LINE_SHOWN:
            shown += [f" | {line}", f" | {'.' * column}^"]
    if len(issues) > _ISSUES_SHOWN:
        shown.append(f"{len(issues) - _ISSUES_SHOWN} more errors were truncated")
    return CompileError("\n".join(shown))
