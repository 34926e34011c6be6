"""Parses and validates a scenario file, and reports every mistake with its line."""

import difflib
from collections.abc import Callable, Collection, Sequence
from typing import Final, TypeVar

from orchestra.base.errors import BadRequest, UsageError
from orchestra.base.units import NS_PER_SECOND
from orchestra.features.chaos.engine.probe_plans import PROBES_MAX
from orchestra.features.chaos.engine.scenario import (
    FAULT_SECONDS_DEFAULT,
    RECOVERY_SECONDS_DEFAULT,
    FaultStep,
    Limits,
    Repeat,
    Scenario,
    ServiceProbe,
    Step,
    Wait,
    count_steps,
)
from orchestra.features.chaos.engine.targets import DIRECTIONS, KINDS, parse_share, parse_target, peer_names
from orchestra.features.chaos.model import specs
from orchestra.objects import names
from orchestra.objects.syntax.documents import read_documents
from orchestra.objects.syntax.tree import Budget, TreeNode, Unreadable
from orchestra.objects.times import parse_duration_ns
from orchestra.pb.faults_v1_pb2 import FaultSpec

T = TypeVar("T")
D = TypeVar("D")

STEPS_MAX: Final = 10_000
SEED_MAX: Final = 2**63 - 1
_SECONDS_MAX: Final = 3600
_MISTAKES_SHOWN_MAX: Final = 20
_LIMIT_KEYS: Final = ("longest-gap", "failed-requests")
_ACTIONS: Final = (*KINDS, "wait", "repeat")
# The keys of a fault besides its kind, `for` and `background`.
_FAULT_KEYS: Final = {
    "power-off": ("spare-master",),
    "partition": ("peers", "one-way", "reject", "spare-master"),
    "delay": ("peers", "by", "spare-master"),
    "loss": ("peers", "rate", "spare-master"),
}


class InvalidScenario(UsageError):
    """A scenario has mistakes. `lines` has the first few, as "FILE:LINE: MESSAGE"."""

    def __init__(self, source: str, mistakes: Collection[tuple[int, str]]) -> None:
        ordered = sorted(set(mistakes))
        self.lines = [f"{source}:{line}: {message}" for line, message in ordered[:_MISTAKES_SHOWN_MAX]]
        super().__init__("\n".join(self.lines))


def parse_scenario(data: bytes, source: str) -> Scenario:
    """Parses YAML or JSON in any common encoding. Raises: InvalidScenario."""
    parser = _Parser()
    roots = []
    try:
        for document in read_documents(data, Budget()):
            parser.mistakes += [(problem.line, problem.message) for problem in document.problems]
            if document.root is not None:
                roots.append(document.root)
            if len(roots) > 1:
                raise Unreadable(roots[1].line, "a second document begins here: a file has one scenario")
    except Unreadable as unreadable:
        parser.mistakes.append((unreadable.line, unreadable.message))
    if not parser.mistakes and not roots:
        parser.mistakes.append((1, "the file is empty: a scenario needs `steps`"))
    if not parser.mistakes:
        scenario = parser.scenario(roots[0], source)
        if not parser.mistakes:
            return scenario
    raise InvalidScenario(source, parser.mistakes)


class _Parser:
    """Collects mistakes, and goes on with a default in place of each invalid value."""

    def __init__(self) -> None:
        self.mistakes: list[tuple[int, str]] = []

    def scenario(self, root: TreeNode, source: str) -> Scenario:
        if {"apiVersion", "kind"} <= root.members.keys():
            self.mistakes.append((root.line, "this is a manifest, and not a scenario: use `orchestra apply`"))
            return Scenario(source, ())
        if not self._check_keys(root, "a scenario", ("seed", "namespace", "probes", "steps", "expect")):
            return Scenario(source, ())
        expect = root.members.get("expect", root.derive({}))
        self._check_keys(expect, "expect", (*_LIMIT_KEYS, "recovery"))
        limits = self._limits(expect, Limits())
        probes = tuple(self._probe(each, limits) for each in self._value(root, "probes", _items, ()))
        if limits != Limits() and not probes:
            self.mistakes.append((expect.line, "expectations about requests need `probes`"))
        if len(probes) > PROBES_MAX:
            self.mistakes.append((root.line_at(("probes",)), f"a scenario has at most {PROBES_MAX} probes"))
        steps = self._steps(root)
        if count_steps(steps) > STEPS_MAX:
            message = f"with its repeats, the scenario has more than {STEPS_MAX} steps"
            self.mistakes.append((root.line_at(("steps",)), message))
        return Scenario(
            source,
            steps,
            probes,
            self._value(root, "seed", _integer(0, SEED_MAX), None),
            self._value(root, "namespace", _name, ""),
            self._value(expect, "recovery", _seconds, RECOVERY_SECONDS_DEFAULT),
        )

    def _check_keys(self, node: TreeNode, what: str, known: Collection[str]) -> bool:
        """Reports unknown keys. Returns whether the node is a mapping."""
        if not isinstance(node.value, dict):
            self.mistakes.append(
                (node.line, f"{what} must be a mapping with keys such as {', '.join(known)}")
            )
            return False
        for key in node.members.keys() - set(known):
            close = difflib.get_close_matches(key[:64], known, n=1)
            advice = f'did you mean "{close[0]}"?' if close else f"its keys are {', '.join(known)}"
            self.mistakes.append((node.line_at((key,)), f'{what} has no key "{key[:64]}": {advice}'))
        return True

    def _value(self, parent: TreeNode, key: str, convert: Callable[[TreeNode], T], default: D) -> T | D:
        node = parent.members.get(key)
        if node is None:
            return default
        try:
            return convert(node)
        except (ValueError, UsageError) as error:
            self.mistakes.append((parent.line_at((key,)), f"{key}: {error}"))
            return default

    def _require(self, node: TreeNode, key: str, example: str) -> None:
        if key not in node.members:
            self.mistakes.append((node.line, f"`{key}` is missing: write for example `{key}: {example}`"))

    def _limits(self, node: TreeNode, inherited: Limits) -> Limits:
        inherited_failures = (inherited.failed_requests, inherited.failed_share)
        return Limits(
            self._value(node, "longest-gap", _seconds, inherited.longest_gap),
            *self._value(node, "failed-requests", _count_or_share, inherited_failures),
        )

    def _probe(self, node: TreeNode, limits: Limits) -> ServiceProbe:
        if isinstance(node.value, str):
            node = node.derive({"service": node})
        if self._check_keys(node, "a probe", ("service", "port", "path", *_LIMIT_KEYS)):
            self._require(node, "service", "web")
        return ServiceProbe(
            node.line,
            self._value(node, "service", _name, ""),
            self._value(node, "port", _integer(1, 65535), 0),
            self._value(node, "path", _path, None),
            self._limits(node, limits),
        )

    def _steps(self, parent: TreeNode) -> tuple[Step, ...]:
        self._require(parent, "steps", "[{power-off: random-node}]")
        return tuple(map(self._step, self._value(parent, "steps", _items, ())))

    def _step(self, node: TreeNode) -> Step:
        actions = [key for key in node.members if key in _ACTIONS]
        if len(actions) > 1:
            self.mistakes.append(
                (node.line, f'{" and ".join(actions)} need a step each: begin each with "- "')
            )
            return Wait(0)
        if not actions:
            close = [m for key in node.members for m in difflib.get_close_matches(key[:64], _ACTIONS, n=1)]
            advice = f'did you mean "{close[0]}"?' if close else "write for example `kill: leader`"
            self.mistakes.append((node.line, f"a step needs one of the keys {', '.join(_ACTIONS)}: {advice}"))
            return Wait(0)
        if actions == ["wait"]:
            self._check_keys(node, "a wait", ("wait",))
            return Wait(self._value(node, "wait", _seconds, 0.0))
        if actions == ["repeat"]:
            self._check_keys(node, "a repeat", ("repeat", "steps"))
            return Repeat(self._value(node, "repeat", _integer(1, STEPS_MAX), 1), self._steps(node))
        return self._fault(node, actions[0])

    def _fault(self, node: TreeNode, action: str) -> Step:
        mistakes_before = len(self.mistakes)
        self._check_keys(
            node, f"the step {action}", (action, "for", "background", *_FAULT_KEYS.get(action, ()))
        )
        if action == "delay":
            self._require(node, "by", "200ms")
        if action == "loss":
            self._require(node, "rate", "20%")
        target = self._value(node, action, lambda each: parse_target(_text(each)), None)
        spec = FaultSpec(
            kind=KINDS[action],
            peers=self._value(node, "peers", _peers, ()),
            direction=self._value(node, "one-way", _direction, FaultSpec.BOTH),
            reject=self._value(node, "reject", _boolean, False),
            delay_ms=round(self._value(node, "by", _seconds, 0.0) * 1000),
            loss=self._value(node, "rate", lambda each: parse_share(_text(each)), 0.0),
        )
        seconds = self._value(node, "for", _seconds, FAULT_SECONDS_DEFAULT)
        background = self._value(node, "background", _boolean, False)
        spare_master = self._value(node, "spare-master", _boolean, False)
        if target is None or len(self.mistakes) > mistakes_before:
            return Wait(0)
        trial = FaultSpec(leader=True)
        trial.MergeFrom(spec)
        try:
            specs.validate(trial)
        except BadRequest as error:
            self.mistakes.append((node.line, error.message))
        return FaultStep(node.line, target, spec, seconds, background, spare_master)


# Each of the following converts one value. They raise ValueError.


def _text(node: TreeNode) -> str:
    if node.value is None:
        raise ValueError("the value is missing")
    if isinstance(node.value, dict | list):
        raise ValueError("must be a single value, and not a list or a mapping")
    # `spelling` keeps a name such as `no` or `010` as it was written.
    text = node.value if isinstance(node.value, str) else node.spelling or str(node.value)
    if not text.isprintable():
        raise ValueError("must be one line of printable characters")
    return text


def _items(node: TreeNode) -> Sequence[TreeNode]:
    if not node.items:
        raise ValueError('must be a list with at least one item: begin each with "- "')
    return node.items


def _name(node: TreeNode) -> str:
    text = _text(node)
    if problem := names.dns_label(text):
        raise ValueError(f'"{text[:64]}" is not a name: {problem}')
    return text


def _peers(node: TreeNode) -> list[str]:
    return peer_names([_text(each) for each in (_items(node) if isinstance(node.value, list) else [node])])


def _path(node: TreeNode) -> str:
    text = _text(node)
    if text and (not text.startswith("/") or " " in text or not text.isascii()):
        raise ValueError('must be the path of a URL, such as /ready, or "" for TCP connections')
    return text


def _boolean(node: TreeNode) -> bool:
    if not isinstance(node.value, bool):
        raise ValueError("must be true or false")
    return node.value


def _integer(minimum: int, maximum: int) -> Callable[[TreeNode], int]:
    def convert(node: TreeNode) -> int:
        if type(node.value) is not int or not minimum <= node.value <= maximum:
            raise ValueError(f"must be a whole number from {minimum} to {maximum}")
        return node.value

    return convert


def _seconds(node: TreeNode) -> float:
    seconds = parse_duration_ns(_text(node)) / NS_PER_SECOND
    if not 0.001 <= seconds <= _SECONDS_MAX:
        raise ValueError("must be from 1ms to 1h")
    return seconds


def _direction(node: TreeNode) -> "FaultSpec.Direction.ValueType":
    direction = DIRECTIONS.get(_text(node))
    if direction is None:
        raise ValueError("must be `in`, for the packets to the target, or `out`, for those from it")
    return direction


def _count_or_share(node: TreeNode) -> tuple[int | None, float | None]:
    text = _text(node)
    if text.endswith("%"):
        return None, parse_share(text)
    if type(node.value) is not int or node.value < 0:
        raise ValueError("must be a number of requests, or a percentage such as 5%")
    return node.value, None
