"""The syntax tree of a CEL expression.

Macros such as `all` and `map` are already expanded to "folds", which the CEL specification calls
comprehensions. A fold sets an accumulator to `start`. For each element of `range`, while `condition` holds,
it replaces the accumulator with `step`. Its value is `result`.
"""

from collections.abc import Iterator, Sequence
from dataclasses import dataclass, field
from typing import Any, Final

from orchestra.objects.cel.library.overloads import Overload
from orchestra.objects.cel.types import ERROR, CelType

# The variable in which a macro collects its result. Expressions cannot name it.
ACCUMULATOR: Final = "@result"
# The loop variable of a fold over an empty list. Macros such as `optMap` use such a fold only to define a
# variable: the accumulator gets the variable's name and the value `start`, and then `result` is evaluated.
UNUSED_VARIABLE: Final = "#unused"
# The variable that holds the receiver of `optMap` or `optFlatMap`.
OPTIONAL_TARGET: Final = "@target"


@dataclass(slots=True, eq=False)
class ExprNode:
    """A subexpression. The meaning of `name`, `value` and `args` depends on `kind`:

    | kind           | name               | value                   | args                                  |
    | const          |                    | the value               |                                       |
    | ident          | its name           |                         |                                       |
    | select, has    | the field          |                         | the operand                           |
    | call           | the function       | whether it is a method  | the receiver (if any), the arguments  |
    | list           |                    | the optional positions  | the items                             |
    | map            |                    | the optional positions  | a key, its value, and so on           |
    | message        | the type's name    | the optional positions  | a field's name, its value, and so on  |
    | fold           | the accumulator    | the loop's variables    | range, start, condition, step, result |

    "Optional positions" is the set of indexes in `args` of the elements marked with `?`, as in `[?x]`.
    Operators are calls with names such as `_+_`. "select" is `x.field`, and "has" is `has(x.field)`. A
    "message" is an initializer such as `Object.spec{replicas: 1}`.
    """

    kind: str
    # The position in the expression's text, for error messages.
    offset: int
    name: str = ""
    value: Any = None
    args: list["ExprNode"] = field(default_factory=list)
    # The type checker sets the node's type, and for a call the overloads that match its arguments. ERROR is
    # the type of a subexpression that has an error. It is also the placeholder until the type checker runs.
    type: CelType = ERROR
    overloads: Sequence[Overload] = ()

    def walk(self) -> Iterator["ExprNode"]:
        """Yields this node and all its descendants, parents first."""
        stack = [self]
        while stack:
            node = stack.pop()
            yield node
            stack += reversed(node.args)

    def is_call(self, name: str) -> bool:
        """Whether the node calls that function or operator."""
        return self.kind == "call" and self.name == name
