"""The syntax tree of an expression whose macros are expanded."""

from collections.abc import Iterator, Sequence
from dataclasses import field
from typing import Any, Final

from orchestra.base.records import dataclass
from orchestra.objects.cel.library.overloads import Overload
from orchestra.objects.cel.types import ERROR, Type

# The variable in which a macro collects its result. Expressions cannot name it.
ACCUMULATOR: Final = "@result"
# The loop variable of a fold over nothing, which only gives a value a name.
UNUSED: Final = "#unused"


@dataclass(slots=True, eq=False)
class Node:
    """A part of an expression.

    | kind           | name               | value                   | args                                  |
    | const          |                    | the value               |                                       |
    | ident, message | its name           |                         |                                       |
    | select, has    | the field          |                         | the operand                           |
    | call           | the function       | whether it is a method  | the receiver first                    |
    | list           |                    | the optional positions  | the items                             |
    | map            |                    | the optional positions  | a key, its value, and so on           |
    | fold           | the accumulator    | the loop's variables    | range, start, condition, step, result |
    """

    kind: str
    offset: int
    name: str = ""
    value: Any = None
    args: list["Node"] = field(default_factory=list)
    # The checker sets these two.
    type: Type = ERROR
    overloads: Sequence[Overload] = ()

    def walk(self) -> Iterator["Node"]:
        """This node and all below it."""
        waiting = [self]
        while waiting:
            node = waiting.pop()
            yield node
            waiting += reversed(node.args)

    def is_call(self, name: str) -> bool:
        """Whether the node calls that function or operator."""
        return self.kind == "call" and self.name == name
