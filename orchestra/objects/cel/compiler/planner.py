"""Turns a checked tree into nested functions.

The fixed costs of nodes are added up beforehand, and charged once for each branch that is
taken and each round of a loop.
"""

from collections.abc import Callable, Iterable, Mapping
from typing import Any, Final, NamedTuple

from orchestra.objects.cel.budget import Exhausted, Run
from orchestra.objects.cel.compiler.tree import ACCUMULATOR, UNUSED, Node
from orchestra.objects.cel.errors import EvalError, no_overload
from orchestra.objects.cel.library import dispatcher
from orchestra.objects.cel.library.costs import LIST_COST, MAP_COST
from orchestra.objects.cel.library.operators import element, insert
from orchestra.objects.cel.types import Type
from orchestra.objects.cel.values import ABSENT, NONE, Optional, kind_of

Step = Callable[[Run], Any]
# Constants, has() and && cost nothing, so each round of a loop is work in proportion to its nodes.
_NODES_PER_WORK: Final = 8


class _Planned(NamedTuple):
    step: Step
    cost: int


class Plan(NamedTuple):
    """A function of a Run. Its first slots hold `variables` in order, and `locals` further ones follow."""

    run: Step
    variables: dict[str, Type]
    locals: int


def plan(tree: Node, declared: Mapping[str, Type]) -> Plan:
    """The plan of a checked tree."""
    planner = _Planner()
    step = _charged(planner.plan(tree))
    return Plan(step, {name: declared[name] for name in planner.variables}, planner.locals)


def _charged(planned: _Planned) -> Step:
    step, cost = planned
    if not cost:
        return step

    def charged(run: Run) -> Any:
        run.left -= cost
        if run.left < 0:
            raise Exhausted
        return step(run)

    return charged


def _constant(value: Any, cost: int = 0) -> _Planned:
    return _Planned(lambda _: value, cost)


class _Planner:
    def __init__(self) -> None:
        self.variables: dict[str, int] = {}
        self.locals = 0
        # The slots of the loops' variables count from the end.
        self._scope: dict[str, int] = {}

    def plan(self, node: Node) -> _Planned:
        if node.kind == "const":
            return _constant(node.value)
        if node.kind == "ident":
            return _Planned(self._variable(node.name), 1)
        if node.kind == "fold":
            return self._fold(node)
        parts = [self.plan(one) for one in node.args]
        steps = [one.step for one in parts]
        cost = sum(one.cost for one in parts)
        match node.kind:
            case "select":
                return _Planned(_select(steps[0], node.name), cost + 1)
            case "has":
                return _Planned(_has(steps[0], node.name), cost)
            case "list" if not node.value and all(one.kind == "const" for one in node.args):
                return _constant([one.value for one in node.args])
            case "list":
                return _Planned(_list(steps, node.value), cost + LIST_COST)
            case "map":
                is_constant = all(one.kind == "const" for one in node.args)
                return _Planned(_map(steps, node.value), cost + MAP_COST * (not is_constant))
        return _operator(node, parts) or _Planned(_call(node, steps), cost + 1)

    def _variable(self, name: str) -> Step:
        if name in self._scope:
            local = self._scope[name]
            return lambda run: run.slots[local]
        slot = self.variables.setdefault(name, len(self.variables))

        def variable(run: Run) -> Any:
            value = run.slots[slot]
            if value is ABSENT:
                raise EvalError(f"no such attribute(s): {name}")
            return value

        return variable

    def _declare(self, name: str) -> int:
        self.locals += 1
        self._scope = {**self._scope, name: -self.locals}
        return -self.locals

    def _fold(self, node: Node) -> _Planned:
        source, start, condition, step, result = node.args
        ranged = self.plan(source)
        first = self.plan(start)
        outer = self._scope
        accumulator = self._declare(node.name)
        last = self.plan(result)
        slots = [self._declare(name) for name in node.value]
        if node.value == (UNUSED,):
            made = _naming(accumulator, first.step, last.step)
        else:
            work = 1 + sum(1 for _ in step.walk()) // _NODES_PER_WORK
            is_quantifier = step.is_call("_&&_") or step.is_call("_||_")
            body = self.plan(step.args[1] if is_quantifier else step)
            cost = self.plan(condition).cost + body.cost + is_quantifier
            rounds = _rounds(ranged.step, slots, cost, work)
            if is_quantifier:
                made = _quantifier(rounds, body.step, decisive=step.is_call("_||_"))
            else:
                fresh = {"list": list, "map": dict}.get(start.kind, int)
                made = _collector(rounds, accumulator, fresh, body.step, last.step)
        self._scope = outer
        return _Planned(made, ranged.cost + first.cost + last.cost)


def _naming(slot: int, value: Step, result: Step) -> Step:
    def naming(run: Run) -> Any:
        run.slots[slot] = value(run)
        return result(run)

    return naming


def _rounds(source: Step, slots: list[int], cost: int, work: int) -> Callable[[Run], Iterable[None]]:
    """Sets the variables of a loop for one round after the other, and charges each."""
    first = slots[0]
    last = slots[-1]

    def rounds(run: Run) -> Iterable[None]:
        ranged = source(run)
        values = run.slots
        kind = kind_of(ranged)
        if kind not in ("list", "map"):
            raise EvalError(f"got '{kind}', expected iterable type")
        is_pairs = kind == "map" and first != last
        for values[first], values[last] in enumerate(ranged):
            run.left -= cost
            run.work_left -= work
            if run.left < 0 or run.work_left < 0:
                raise Exhausted
            if is_pairs:
                values[first], values[last] = values[last], ranged.get(values[last])
            yield None

    return rounds


def _quantifier(rounds: Callable[[Run], Iterable[None]], predicate: Step, *, decisive: bool) -> Step:
    """`all` and `exists`. An item that decides the result outweighs the errors of others."""

    def quantifier(run: Run) -> Any:
        failure = None
        for _ in rounds(run):
            try:
                found = predicate(run)
            except EvalError as error:
                failure = _absorbed(run, failure or error)
                continue
            if found is decisive:
                return decisive
            if type(found) is not bool:
                failure = failure or no_overload()
        if failure:
            raise failure
        return not decisive

    return quantifier


def _absorbed(run: Run, error: EvalError) -> EvalError:
    run.work(8)
    return error.with_traceback(None)


def _collector(
    rounds: Callable[[Run], Iterable[None]], slot: int, fresh: Callable[[], Any], step: Step, result: Step
) -> Step:
    def collector(run: Run) -> Any:
        slots = run.slots
        slots[slot] = fresh()
        for _ in rounds(run):
            slots[slot] = step(run)
        return result(run)

    return collector


def _select(operand: Step, name: str) -> Step:
    def select(run: Run) -> Any:
        value = operand(run)
        if kind_of(value) == "map":
            found = value.get(name, ABSENT)
            if found is not ABSENT:
                return found
        return element(run, value, name)

    return select


def _has(operand: Step, name: str) -> Step:
    def has(run: Run) -> bool:
        value = operand(run)
        if type(value) is Optional:
            if value is NONE:
                return False
            value = value.value
        return kind_of(value) == "map" and value.get(name, ABSENT) is not ABSENT

    return has


def _present(value: Any) -> Any:
    """The value of an optional item or entry, or ABSENT."""
    if type(value) is not Optional:
        raise EvalError(f"cannot initialize optional element from non-optional value {kind_of(value)}")
    return value.value


def _list(steps: list[Step], optional: set[int]) -> Step:
    def made(run: Run) -> list[Any]:
        run.work(len(steps))
        items = [step(run) for step in steps]
        if not optional:
            return items
        unwrapped = (_present(item) if at in optional else item for at, item in enumerate(items))
        return [item for item in unwrapped if item is not ABSENT]

    return made


def _map(steps: list[Step], optional: set[int]) -> Step:
    def made(run: Run) -> dict[Any, Any]:
        run.work(len(steps) + 2)
        entries: dict[Any, Any] = {}
        for at in range(1, len(steps), 2):
            key = steps[at - 1](run)
            value = steps[at](run)
            if at not in optional or (value := _present(value)) is not ABSENT:
                insert(entries, key, value)
        return entries

    return made


def _operator(node: Node, parts: list[_Planned]) -> _Planned | None:
    """Plans the calls that do not simply evaluate their arguments and apply a function."""
    match node.name:
        case "_&&_" | "_||_":
            return _Planned(_logic(parts[0].step, _charged(parts[1]), node.name == "_||_"), parts[0].cost)
        case "_?_:_":
            return _Planned(
                _conditional(parts[0].step, _charged(parts[1]), _charged(parts[2])), parts[0].cost
            )
        case "or" | "orValue":
            return _Planned(
                _fallback(parts[0].step, _charged(parts[1]), node.name == "orValue"), parts[0].cost
            )
        case "_[_]":
            operand = parts[0].step
            key = parts[1].step
            return _Planned(
                lambda run: element(run, operand(run), key(run)), parts[0].cost + parts[1].cost + 1
            )
        case "_?._" | "_[?_]":
            operand = parts[0].step
            key = parts[1].step
            cost = parts[0].cost + parts[1].cost + 1
            return _Planned(lambda run: element(run, Optional(operand(run)), key(run)), cost)
        case "_+_" if node.args[0].name == ACCUMULATOR and node.args[1].kind == "list":
            # Only the macro sees its list, so it can grow in place.
            collected = parts[0].step
            more = parts[1].step
            return _Planned(lambda run: collected(run).__iadd__(more(run)), parts[0].cost + parts[1].cost + 1)
        case "@in" if node.args[1].kind == "list" and all(one.kind == "const" for one in node.args[1].args):
            if all(type(one.value) is str for one in node.args[1].args):
                sought = parts[0].step
                texts = frozenset(one.value for one in node.args[1].args)
                return _Planned(lambda run: type(text := sought(run)) is str and text in texts, parts[0].cost)
    return None


def _logic(left: Step, right: Step, decisive: bool) -> Step:
    """`&&` and `||`. An operand that decides the result outweighs an error of the other."""
    other = not decisive

    def logic(run: Run) -> Any:
        try:
            first = left(run)
        except EvalError as error:
            first = _absorbed(run, error)
        if first is decisive:
            return decisive
        try:
            second = right(run)
        except EvalError as error:
            second = _absorbed(run, error)
        if second is decisive:
            return decisive
        if first is other and second is other:
            return other
        failure = second if first is other else first
        raise failure if isinstance(failure, EvalError) else no_overload()

    return logic


def _conditional(condition: Step, then: Step, otherwise: Step) -> Step:
    def conditional(run: Run) -> Any:
        found = condition(run)
        if type(found) is not bool:
            raise no_overload()
        return then(run) if found else otherwise(run)

    return conditional


def _fallback(optional: Step, otherwise: Step, unwraps: bool) -> Step:
    def fallback(run: Run) -> Any:
        found = optional(run)
        if type(found) is not Optional:
            raise no_overload()
        return otherwise(run) if found is NONE else found.value if unwraps else found

    return fallback


def _call(node: Node, steps: list[Step]) -> Step:
    functions = dispatcher(tuple(node.overloads))
    if len(steps) == 2:
        left, right = steps

        def binary(run: Run) -> Any:
            one = left(run)
            other = right(run)
            function = functions.get((type(one), type(other))) or functions.choose(one, other)
            return function(run, one, other)

        return binary

    def call(run: Run) -> Any:
        values = [step(run) for step in steps]
        function = functions.get(tuple(map(type, values))) or functions.choose(*values)
        return function(run, *values)

    return call
