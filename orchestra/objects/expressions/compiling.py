"""Compiles the expressions of a policy, or the match conditions of a webhook.

The result is remembered by the texts. So the write that stores them and the requests that meet them share one
compilation, and a change to anything else needs none.
"""

from collections.abc import Iterator, Mapping, Sequence
from typing import Any, Final, NamedTuple

from orchestra.objects.cel import (
    BOOL,
    DYN,
    NULL,
    QUICK_COST,
    STRING,
    CompileError,
    Environment,
    Program,
    Type,
    patterns,
)
from orchestra.objects.expressions.variables import AUTHORIZERS, as_field, declared, variables_type
from orchestra.objects.inline_validation import IS_INLINE, TooSlowForInline

# The expressions of one object together. The largest public policies have a tenth of this.
CHARACTERS_MAX: Final = 256 << 10
# Their patterns together. Most patterns have less than a hundred.
INSTRUCTIONS_MAX: Final = 2_000_000
# An expression counts as so many characters more.
_OVERHEAD: Final = 16
# The size of all remembered sources. A character takes about a hundred bytes when it is compiled.
_KEPT_MAX: Final = 2 * CHARACTERS_MAX
_SMALLEST: Final = 256


class Expression(NamedTuple):
    """An expression with its program, or with the problem that keeps it from having one."""

    text: str
    program: Program | None = None
    problem: str = ""


class Source(NamedTuple):
    """The texts of a policy or a webhook. `messages` has one for each validation, which may be empty."""

    conditions: tuple[str, ...]
    has_params: bool = False
    variables: tuple[tuple[str, str], ...] = ()
    validations: tuple[str, ...] = ()
    messages: tuple[str, ...] = ()
    annotations: tuple[str, ...] = ()

    @property
    def size(self) -> int:
        """The measure of CHARACTERS_MAX."""
        variables = (text for _, text in self.variables)
        texts = (*self.conditions, *variables, *self.validations, *self.messages, *self.annotations)
        return max(sum(len(text) + _OVERHEAD for text in texts), _SMALLEST)


def conditions_source(conditions: Sequence[Any]) -> Source:
    """Returns the source of a webhook's `matchConditions`."""
    return Source(tuple(each.expression for each in conditions))


def policy_source(spec: Any) -> Source:
    """Returns the source of a policy's spec."""
    return Source(
        conditions_source(spec.matchConditions).conditions,
        spec.HasField("paramKind"),
        tuple((each.name, each.expression) for each in spec.variables),
        tuple(each.expression for each in spec.validations),
        tuple(each.messageExpression for each in spec.validations),
        tuple(each.valueExpression for each in spec.auditAnnotations),
    )


class Compiled:
    """The expressions of a Source, under the same names."""

    def __init__(self, source: Source) -> None:
        known = declared(DYN if source.has_params else None)
        self.conditions = [compile_one(each, known | AUTHORIZERS, BOOL) for each in source.conditions]
        self.variables = list(compile_variables(source.variables, known))
        self.by_name = {name: each for (name, _), each in zip(source.variables, self.variables, strict=True)}
        self.messages = [compile_one(each, known, STRING) for each in source.messages]
        known |= AUTHORIZERS
        self.validations = [compile_one(each, known, BOOL) for each in source.validations]
        self.annotations = [compile_one(each, known, STRING, NULL) for each in source.annotations]
        every = (*self.conditions, *self.variables, *self.messages, *self.validations, *self.annotations)
        # The variables that the expressions name. The others need no value.
        self.names = {name for each in every if each.program for name in each.program.variables}


# With their sizes, the least recently used first. The loop and a thread may change it at the same time.
_kept: Final[dict[Source, tuple[Compiled, int]]] = {}


def compiled(source: Source) -> Compiled:
    """Returns the programs of a source. Its size decides how long that takes the first time."""
    if (found := _kept.pop(source, None)) is not None:
        _kept[source] = found
        return found[0]
    made = Compiled(source)
    _kept[source] = made, source.size
    room = _KEPT_MAX
    for each, (_, size) in reversed(_kept.copy().items()):
        if (room := room - size) < 0:
            _kept.pop(each, None)
    return made


class TooMuch(Exception):
    """The expressions of an object are over a limit together. The text says which."""


def compile_all(obj: Any) -> dict[int, Compiled]:
    """Returns the programs of a policy, or of each webhook of a configuration that has any, by its index.

    Raises: TooMuch, TooSlowForInline.
    """
    if hasattr(obj, "webhooks"):
        hooks = enumerate(each.matchConditions for each in obj.webhooks)
        sources = {index: conditions_source(conditions) for index, conditions in hooks if conditions}
    else:
        sources = {0: policy_source(obj.spec)}
    if sum(each.size for each in sources.values()) > CHARACTERS_MAX:
        raise TooMuch(f"its expressions may have at most {CHARACTERS_MAX} characters together")
    spent = 0

    def spend(instructions: int) -> None:
        nonlocal spent
        spent = spent + instructions
        if spent > QUICK_COST and IS_INLINE.get():
            raise TooSlowForInline
        if spent > INSTRUCTIONS_MAX:
            raise TooMuch(f"its patterns may compile to at most {INSTRUCTIONS_MAX} instructions together")

    with patterns.charged_to(spend):
        return {index: compiled(each) for index, each in sources.items()}


def compile_variables(variables: Sequence[tuple[str, str]], known: dict[str, Type]) -> Iterator[Expression]:
    """Compiles a policy's variables, each of which sees the earlier ones, and adds them to `known`."""
    fields: dict[str, Type] = {}
    if variables:
        known["variables"] = variables_type(fields)
    for name, text in variables:
        expression = compile_one(text, known | AUTHORIZERS)
        fields[name] = DYN if expression.program is None else as_field(expression.program.result_type)
        yield expression


def compile_one(text: str, known: Mapping[str, Type], *results: Type) -> Expression:
    """Compiles an expression that has to be of one of these types, if any. A blank one has no program."""
    if not text.strip():
        return Expression(text)
    try:
        program = Environment(known).compile(text)
    except CompileError as error:
        return Expression(text, problem=f"compilation failed: {error}")
    if results and program.result_type not in results:
        names = " ".join(map(_name, results))
        wanted = f"one of [{names}]" if len(results) > 1 else names
        return Expression(text, problem=f"must evaluate to {wanted} but got {_name(program.result_type)}")
    return Expression(text, program)


def _name(of_type: Type) -> str:
    return "null_type" if of_type == NULL else str(of_type)
