"""Turns the type-checked syntax tree of a CEL expression into nested closures that evaluate it.

Each node becomes a "step": a function that takes the state of the evaluation (`run`) and returns the node's
value. Variables live in numbered "slots" of the run.

Most nodes have a fixed cost, known at compile time. For speed, the fixed costs of nodes that always run
together, such as one branch of `?:` or the body of a loop, are added up, and subtracted ("charged") in one
operation each time that they run.
"""

from collections.abc import Callable, Iterable, Mapping
from typing import Any, Final, NamedTuple

from orchestra.objects.cel.budget import EvalLimitReached, EvalRun
from orchestra.objects.cel.compiler.tree import ACCUMULATOR, UNUSED_VARIABLE, ExprNode
from orchestra.objects.cel.errors import EvalError, no_overload_error
from orchestra.objects.cel.library import dispatcher
from orchestra.objects.cel.library.costs import LIST_COST, MAP_COST, MESSAGE_COST
from orchestra.objects.cel.library.operators import get_element, insert
from orchestra.objects.cel.types import CelType
from orchestra.objects.cel.values import ABSENT, NONE, Initialized, Optional, kind_of

Step = Callable[[EvalRun], Any]
# Constants, has() and && have no cost, so a loop over them alone would be free. Each iteration is therefore
# charged 1 unit of work, plus 1 for every _NODES_PER_WORK nodes in the loop's body.
_NODES_PER_WORK: Final = 8
# The work charged for catching an error, because Python's exceptions are slow.
_CAUGHT_ERROR_WORK: Final = 8


class _Planned(NamedTuple):
    """A step, and its fixed cost. The step does not charge that cost; an enclosing step must."""

    step: Step
    cost: int


class ExecutionPlan(NamedTuple):
    """A compiled expression, and the slots that its EvalRun needs."""

    # The step of the whole expression: `plan.run(eval_run)` returns the expression's value.
    run: Step
    # The declared variables that the expression uses. Their values go into the first slots, in this order.
    variables: dict[str, CelType]
    # The number of slots after those, for the variables of folds.
    local_slot_count: int


def plan(tree: ExprNode, declared: Mapping[str, CelType]) -> ExecutionPlan:
    """Compiles a type-checked tree. `declared` has the types of the environment's variables."""
    planner = _Planner()
    step = _with_charge(planner.plan(tree))
    return ExecutionPlan(step, {name: declared[name] for name in planner.variables}, planner.local_slot_count)


def _with_charge(planned: _Planned) -> Step:
    """Returns a step that charges the fixed cost, and then runs the planned step."""
    step, cost = planned
    if not cost:
        return step

    def charged(run: EvalRun) -> Any:
        run.cost_left -= cost
        if run.cost_left < 0:
            raise EvalLimitReached
        return step(run)

    return charged


def _constant(value: Any, cost: int = 0) -> _Planned:
    return _Planned(lambda _: value, cost)


class _Planner:
    def __init__(self) -> None:
        # The slot of each declared variable that the expression uses.
        self.variables: dict[str, int] = {}
        self.local_slot_count = 0
        self._node_count = 0
        # The slots of the enclosing folds' variables, as negative indexes into `run.slots`. They come after
        # the slots of the declared variables, whose number is not known until the whole tree is compiled.
        self._scope: dict[str, int] = {}

    def plan(self, node: ExprNode) -> _Planned:
        self._node_count += 1
        if node.kind == "const":
            return _constant(node.value)
        if node.kind == "ident":
            return _Planned(self._variable_step(node.name), 1)
        if node.kind == "fold":
            return self._plan_fold(node)
        parts = [self.plan(child) for child in node.args]
        steps = [child.step for child in parts]
        cost = sum(child.cost for child in parts)
        match node.kind:
            case "select":
                return _Planned(_select_step(steps[0], node.name), cost + 1)
            case "has":
                return _Planned(_has_step(steps[0], node.name), cost)
            case "list" if not node.value and all(child.kind == "const" for child in node.args):
                return _constant([child.value for child in node.args])
            case "list":
                return _Planned(_list_step(steps, node.value), cost + LIST_COST)
            case "map":
                is_constant = all(child.kind == "const" for child in node.args)
                return _Planned(_map_step(steps, node.value), cost if is_constant else cost + MAP_COST)
            case "message":
                fields = _map_step(steps, node.value)
                type_name = node.name
                return _Planned(lambda run: Initialized(type_name, fields(run)), cost + MESSAGE_COST)
        return _plan_special_operator(node, parts) or _Planned(_call_step(node, steps), cost + 1)

    def _variable_step(self, name: str) -> Step:
        if name in self._scope:
            local = self._scope[name]
            return lambda run: run.slots[local]
        slot = self.variables.setdefault(name, len(self.variables))

        def variable(run: EvalRun) -> Any:
            value = run.slots[slot]
            if value is ABSENT:
                raise EvalError(f"no such attribute(s): {name}")
            return value

        return variable

    def _declare(self, name: str) -> int:
        """Allocates a slot for a fold's variable, and brings the variable into scope."""
        self.local_slot_count += 1
        self._scope = {**self._scope, name: -self.local_slot_count}
        return -self.local_slot_count

    def _plan_fold(self, node: ExprNode) -> _Planned:
        source, start, condition, update, result = node.args
        planned_source = self.plan(source)
        planned_start = self.plan(start)
        outer = self._scope
        accumulator = self._declare(node.name)
        planned_result = self.plan(result)
        slots = [self._declare(name) for name in node.value]
        # `opt.optMap(x, f(x))` expands to a fold that does not loop, and only binds `x` as its accumulator.
        # Such a fold is recognized by the name of its loop variable, UNUSED_VARIABLE.
        if node.value == (UNUSED_VARIABLE,):
            fold_step = _binding_step(accumulator, planned_start.step, planned_result.step)
        else:
            # The update of `all` is `accumulator && predicate`, and that of `exists` has `||`.
            is_quantifier = update.is_call("_&&_") or update.is_call("_||_")
            nodes_before = self._node_count
            body = self.plan(update.args[1] if is_quantifier else update)
            work = 1 + (self._node_count - nodes_before) // _NODES_PER_WORK
            # The condition is charged, but never run. Only `all` and `exists` stop early, and
            # `_quantifier_step` does that itself.
            cost = self.plan(condition).cost + body.cost
            if is_quantifier:
                # The cost of reading the accumulator, which `body` leaves out.
                cost += 1
            iterations = _loop_iterations(planned_source.step, slots, cost, work)
            if is_quantifier:
                fold_step = _quantifier_step(iterations, body.step, decisive=update.is_call("_||_"))
            else:
                # The accumulator starts as an empty list, an empty map, or for `exists_one` as 0.
                new_accumulator = {"list": list, "map": dict}.get(start.kind, int)
                fold_step = _accumulating_step(
                    iterations, accumulator, new_accumulator, body.step, planned_result.step
                )
        self._scope = outer
        return _Planned(fold_step, planned_source.cost + planned_start.cost + planned_result.cost)


def _binding_step(slot: int, value: Step, result: Step) -> Step:
    """Returns the step of a fold without a loop, which only binds a value to a name, as in `optMap`."""

    def bind(run: EvalRun) -> Any:
        run.slots[slot] = value(run)
        return result(run)

    return bind


def _loop_iterations(
    source: Step, slots: list[int], cost: int, work: int
) -> Callable[[EvalRun], Iterable[None]]:
    """Returns a generator function that sets the loop's variables and charges each iteration."""
    # The slots of the loop's one or two variables, as in `all(x, ...)` and `all(index, x, ...)`.
    first = slots[0]
    last = slots[-1]

    def iterations(run: EvalRun) -> Iterable[None]:
        collection = source(run)
        run_slots = run.slots
        kind = kind_of(collection)
        if kind not in ("list", "map"):
            raise EvalError(f"got '{kind}', expected iterable type")
        is_pairs = kind == "map" and first != last
        # With one variable, `first` and `last` are the same slot, so the item overwrites the index.
        for run_slots[first], run_slots[last] in enumerate(collection):
            run.cost_left -= cost
            run.work_left -= work
            if run.cost_left < 0 or run.work_left < 0:
                raise EvalLimitReached
            if is_pairs:
                # Two variables on a map get the key and the value.
                run_slots[first], run_slots[last] = run_slots[last], collection.get(run_slots[last])
            yield None

    return iterations


def _quantifier_step(
    iterations: Callable[[EvalRun], Iterable[None]], predicate: Step, *, decisive: bool
) -> Step:
    """Returns the step of `all` (`decisive` is False) or `exists` (True).

    If the predicate returns `decisive` for any item, that is the result, and errors of other items are
    ignored.
    """

    def quantifier(run: EvalRun) -> Any:
        failure = None
        for _ in iterations(run):
            try:
                result = predicate(run)
            except EvalError as error:
                failure = _defer_error(run, failure or error)
                continue
            if result is decisive:
                return decisive
            if type(result) is not bool:
                failure = failure or no_overload_error()
        if failure:
            raise failure
        return not decisive

    return quantifier


def _defer_error(run: EvalRun, error: EvalError) -> EvalError:
    """Prepares a caught error for being raised later: drops its traceback, and charges for catching it."""
    run.charge_work(_CAUGHT_ERROR_WORK)
    return error.with_traceback(None)


def _accumulating_step(
    iterations: Callable[[EvalRun], Iterable[None]],
    slot: int,
    new_accumulator: Callable[[], Any],
    update: Step,
    result: Step,
) -> Step:
    """Returns the step of a fold that accumulates its result in `slot`, such as `map` or `filter`."""

    def accumulate(run: EvalRun) -> Any:
        slots = run.slots
        slots[slot] = new_accumulator()
        for _ in iterations(run):
            slots[slot] = update(run)
        return result(run)

    return accumulate


def _select_step(operand: Step, name: str) -> Step:
    def select(run: EvalRun) -> Any:
        value = operand(run)
        if kind_of(value) == "map":
            found = value.get(name, ABSENT)
            if found is not ABSENT:
                return found
        return get_element(run, value, name)

    return select


def _has_step(operand: Step, name: str) -> Step:
    def has(run: EvalRun) -> bool:
        value = operand(run)
        if type(value) is Optional:
            if value is NONE:
                return False
            value = value.value
        return kind_of(value) == "map" and value.get(name, ABSENT) is not ABSENT

    return has


def _unwrap_optional(value: Any) -> Any:
    """Unwraps an optional element of a literal, as in `[?x]`. Returns ABSENT if it is empty."""
    if type(value) is not Optional:
        raise EvalError(f"cannot initialize optional element from non-optional value {kind_of(value)}")
    # The `value` of the empty optional is ABSENT.
    return value.value


def _list_step(steps: list[Step], optional: set[int]) -> Step:
    """Returns the step of a list literal. `optional` has the positions of its optional items."""

    def build_list(run: EvalRun) -> list[Any]:
        run.charge_work(len(steps))
        items = [step(run) for step in steps]
        if not optional:
            return items
        unwrapped = (
            _unwrap_optional(item) if index in optional else item for index, item in enumerate(items)
        )
        return [item for item in unwrapped if item is not ABSENT]

    return build_list


def _map_step(steps: list[Step], optional: set[int]) -> Step:
    """Returns the step of a map literal.

    `steps` alternate between keys and values. `optional` has the indexes in `steps` of the optional values.
    """

    def build_map(run: EvalRun) -> dict[Any, Any]:
        run.charge_work(len(steps) + 2)
        entries: dict[Any, Any] = {}
        for index in range(1, len(steps), 2):
            key = steps[index - 1](run)
            value = steps[index](run)
            if index in optional:
                value = _unwrap_optional(value)
                if value is ABSENT:
                    continue
            insert(entries, key, value)
        return entries

    return build_map


def _plan_special_operator(node: ExprNode, parts: list[_Planned]) -> _Planned | None:
    """Plans the operators that short-circuit or have a fast path. Returns None for an ordinary call."""
    # In an operator's name, "_" stands for an operand: "_?._" is `a.?b`, and "_[?_]" is `a[?b]`.
    match node.name:
        case "_&&_" | "_||_":
            return _Planned(
                _logic_step(parts[0].step, _with_charge(parts[1]), decisive=node.name == "_||_"),
                parts[0].cost,
            )
        case "_?_:_":
            return _Planned(
                _conditional_step(parts[0].step, _with_charge(parts[1]), _with_charge(parts[2])),
                parts[0].cost,
            )
        case "or" | "orValue":
            return _Planned(
                _fallback_step(parts[0].step, _with_charge(parts[1]), unwraps=node.name == "orValue"),
                parts[0].cost,
            )
        case "_[_]":
            operand = parts[0].step
            key = parts[1].step
            return _Planned(
                lambda run: get_element(run, operand(run), key(run)), parts[0].cost + parts[1].cost + 1
            )
        case "_?._" | "_[?_]":
            operand = parts[0].step
            key = parts[1].step
            cost = parts[0].cost + parts[1].cost + 1
            return _Planned(lambda run: get_element(run, Optional(operand(run)), key(run)), cost)
        case "_+_" if node.args[0].name == ACCUMULATOR and node.args[1].kind == "list":
            # `map` and `filter` append to their accumulator. Nothing else sees it, so it can grow in place.
            collected = parts[0].step
            new_items = parts[1].step
            return _Planned(
                lambda run: collected(run).__iadd__(new_items(run)), parts[0].cost + parts[1].cost + 1
            )
        case "@in" if node.args[1].kind == "list" and all(item.kind == "const" for item in node.args[1].args):
            if all(type(item.value) is str for item in node.args[1].args):
                needle = parts[0].step
                texts = frozenset(item.value for item in node.args[1].args)

                def is_member(run: EvalRun) -> bool:
                    value = needle(run)
                    return type(value) is str and value in texts

                return _Planned(is_member, parts[0].cost)
    return None


def _logic_step(left: Step, right: Step, decisive: bool) -> Step:
    """Returns the step of `&&` (`decisive` is False) or `||` (True).

    If either operand is `decisive`, that is the result, and an error in the other operand is ignored.
    """
    non_decisive = not decisive

    def logic(run: EvalRun) -> Any:
        try:
            first = left(run)
        except EvalError as error:
            first = _defer_error(run, error)
        if first is decisive:
            return decisive
        try:
            second = right(run)
        except EvalError as error:
            second = _defer_error(run, error)
        if second is decisive:
            return decisive
        if first is non_decisive and second is non_decisive:
            return non_decisive
        failure = second if first is non_decisive else first
        raise failure if isinstance(failure, EvalError) else no_overload_error()

    return logic


def _conditional_step(condition: Step, then: Step, otherwise: Step) -> Step:
    def conditional(run: EvalRun) -> Any:
        result = condition(run)
        if type(result) is not bool:
            raise no_overload_error()
        return then(run) if result else otherwise(run)

    return conditional


def _fallback_step(optional: Step, otherwise: Step, unwraps: bool) -> Step:
    """Returns the step of an optional's `or`, or with `unwraps` of its `orValue`."""

    def fallback(run: EvalRun) -> Any:
        result = optional(run)
        if type(result) is not Optional:
            raise no_overload_error()
        if result is NONE:
            return otherwise(run)
        return result.value if unwraps else result

    return fallback


def _call_step(node: ExprNode, steps: list[Step]) -> Step:
    """Returns the step of an ordinary call, which picks the overload by the arguments' run-time types."""
    functions = dispatcher(tuple(node.overloads))
    if len(steps) == 2:
        # The most common case avoids building a list.
        left, right = steps

        def binary(run: EvalRun) -> Any:
            left_value = left(run)
            right_value = right(run)
            function = functions.get((type(left_value), type(right_value))) or functions.choose(
                left_value, right_value
            )
            return function(run, left_value, right_value)

        return binary

    def call(run: EvalRun) -> Any:
        values = [step(run) for step in steps]
        function = functions.get(tuple(map(type, values))) or functions.choose(*values)
        return function(run, *values)

    return call
