"""The schema of one version of a custom kind, and what it does to a whole object."""

from typing import Any

from orchestra.base.errors import TooLarge, Violation
from orchestra.objects.codec import FieldProblem
from orchestra.objects.schemas.correlation import ABSENT, Comparison, old_field
from orchestra.objects.schemas.defaulting import ADDED_MAX, Defaulter, TooManyDefaults
from orchestra.objects.schemas.faults import BLOCKING, FAULTS_MAX, FORBIDDEN, violations_of
from orchestra.objects.schemas.nodes import Node, Props, compile_node
from orchestra.objects.schemas.pruning import Pruner
from orchestra.objects.schemas.rules import RuleRunner
from orchestra.objects.schemas.validating import Validator
from orchestra.objects.schemas.work_limit import STEPS_MAX, Effort, TooManySteps

_TOO_MANY_STEPS = Violation(
    "",
    f"Forbidden: checking the object against its schema takes more than {STEPS_MAX} steps: "
    "make its lists and strings shorter, or give the schema fewer alternatives, patterns and rules",
    FORBIDDEN,
)
_RULES_SKIPPED = Violation(
    "",
    "Invalid value: null: some validation rules were not checked because the object was invalid; "
    "correct the existing errors to complete validation",
)


class Schema:
    """A version's openAPIV3Schema. It is compiled at its first use, and keeps no reference to the message.

    An object is a dict of plain JSON values, at most 64 levels deep. Its own apiVersion, kind and metadata
    are never changed. They may be left out of it, except for validate(), because schemas and rules may
    restrict apiVersion, kind, metadata.name and metadata.generateName.
    """

    __slots__ = ("_state",)

    def __init__(self, props: Props) -> None:
        self._state: bytes | Node = props.SerializeToString()

    @property
    def root(self) -> Node:
        """The node of the whole object."""
        # It is read once, because a thread may compile it at the same time.
        state = self._state
        if isinstance(state, bytes):
            state = self._state = compile_node(Props.FromString(state))
        return state

    @property
    def has_defaults(self) -> bool:
        """Whether default() can change an object."""
        return self.root.has_defaults

    def prune(self, obj: dict[str, Any]) -> list[FieldProblem]:
        """Removes unknown fields and nulls that are not nullable, and makes integers of whole floats.

        Returns the unknown fields (reason FieldValueUnknown; the message suggests a name), and the malformed
        fields of embedded resources, which are removed too and refuse a write (FieldValueTypeInvalid).
        """
        pruner = Pruner(quiet=False)
        pruner.fields(self.root, obj, None, self.root.preserves, True)
        return pruner.problems

    def default(self, obj: dict[str, Any]) -> bool:
        """Fills in defaults after prune(), and returns whether it added any. Raises: TooLarge."""
        if not self.root.has_defaults:
            return False
        defaulter = Defaulter()
        try:
            defaulter.fill(self.root, obj)
        except TooManyDefaults:
            raise TooLarge(
                f"the defaults of the schema add more than {ADDED_MAX} values to the object"
            ) from None
        return defaulter.added > 0

    def read(self, obj: dict[str, Any]) -> None:
        """Prunes and defaults a stored object, whose schema may have changed since. It never fails."""
        Pruner(quiet=True).fields(self.root, obj, None, self.root.preserves, True)
        try:
            self.default(obj)
        except TooLarge:
            # The object must stay readable, so that it can be deleted. A write of it is refused.
            return

    def validate(
        self,
        obj: dict[str, Any],
        old: dict[str, Any] | None = None,
        *,
        status_only: bool = False,
        warnings: list[str] | None = None,
    ) -> list[Violation]:
        """Checks a pruned and defaulted object, also against the rules in CEL. Bound: FAULTS_MAX violations.

        old: the stored object, in an update. What has not changed since need not meet the schema.
        status_only: the write is one of the status subresource.
        warnings: gets the rules that unchanged values break.
        """
        check = _Validation(self.root, obj, ABSENT if old is None else old, status_only)
        try:
            violations = check.against_schema()
            if self.root.has_rules:
                is_blocked = any(one.reason in BLOCKING for one in violations)
                violations += [_RULES_SKIPPED] if is_blocked else check.against_rules(warnings)
        except TooManySteps:
            return [_TOO_MANY_STEPS]
        return violations[:FAULTS_MAX]


class _Validation:
    """The walks of one validate()."""

    __slots__ = ("_comparison", "_effort", "_obj", "_old", "_root", "_status_only")

    def __init__(self, root: Node, obj: Any, old: Any, status_only: bool) -> None:
        self._root = root
        self._obj = obj
        self._old = old
        self._status_only = status_only
        self._effort = Effort()
        self._comparison = Comparison()

    def against_schema(self) -> list[Violation]:
        """The violations of all but the rules. Only an object that has some is compared with the old one."""
        walk = self._walk(self._obj, ABSENT)
        if not (walk.faults or walk.embedded or walk.duplicates):
            return []
        if self._old is not ABSENT and walk.faults:
            walk = self._walk(self._obj, self._old)
        # As in Kubernetes, one repeated item in the stored object excuses all.
        if self._old is not ABSENT and walk.duplicates and self._walk(self._old, ABSENT).duplicates:
            walk.duplicates.clear()
        embedded = [] if self._status_only else walk.embedded
        return [*violations_of(walk.faults), *embedded, *violations_of(walk.duplicates)]

    def against_rules(self, warnings: list[str] | None) -> list[Violation]:
        """The violations of the rules, which see the whole object also in a write of the status."""
        runner = RuleRunner(self._effort, self._comparison)
        runner.run(self._root, self._obj, None, self._old)
        if runner.excused and warnings is not None:
            warnings += map(str, violations_of(runner.excused))
        return violations_of(runner.faults) if runner.faults else []

    def _walk(self, obj: dict[str, Any], old: Any) -> Validator:
        walk = Validator(self._effort, self._comparison)
        if not self._status_only:
            walk.check(self._root, obj, None, old)
        elif "status" in obj and (node := self._root.properties.get("status")):
            walk.check(node, obj["status"], (None, "status"), old_field(old, "status"))
        return walk
