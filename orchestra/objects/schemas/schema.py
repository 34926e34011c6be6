"""The entry point of this package: prunes, defaults and validates whole custom objects by their schema."""

from typing import Any, Final

from orchestra.base.errors import TooLarge, Violation
from orchestra.objects.codec import FieldProblem
from orchestra.objects.schemas.correlation import ABSENT, ChangeDetector, old_field
from orchestra.objects.schemas.faults import FAULTS_MAX, FORBIDDEN, RULE_BLOCKING_REASONS, violations_of
from orchestra.objects.schemas.nodes import Props, SchemaNode, compile_node
from orchestra.objects.schemas.pruning import Pruner
from orchestra.objects.schemas.rules import RuleRunner
from orchestra.objects.schemas.validating import Validator
from orchestra.objects.schemas.values import normalized
from orchestra.objects.schemas.work_limit import STEPS_MAX, TooManySteps, ValidationBudget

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
# The total weight of the defaults that one object may receive. A default in a list's items is added to every
# item, and may itself be a list whose items get defaults, so a small schema could otherwise fill all memory.
ADDED_MAX: Final = 50_000


class CustomSchema:
    """A version's openAPIV3Schema. It is compiled at first use.

    `props` is the schema as the protobuf message JSONSchemaProps, which is copied, or already compiled.

    An object is a dict of plain JSON values, at most 64 levels deep. Pruning and defaulting ignore its
    top-level apiVersion, kind and metadata, so callers may omit those. `validate` needs them, because a
    schema and its rules may restrict apiVersion, kind, metadata.name and metadata.generateName.
    """

    __slots__ = ("_state",)

    def __init__(self, props: Props | SchemaNode) -> None:
        # The serialized message until `root` replaces it with the compiled schema.
        self._state: bytes | SchemaNode = (
            props if isinstance(props, SchemaNode) else props.SerializeToString()
        )

    @property
    def root(self) -> SchemaNode:
        """The compiled schema of the whole object."""
        # Read the attribute only once, because another thread may replace it at the same time.
        state = self._state
        if isinstance(state, bytes):
            state = self._state = compile_node(Props.FromString(state))
        return state

    @property
    def has_defaults(self) -> bool:
        """Whether default() can change an object."""
        return self.root.has_defaults

    def prune(self, obj: dict[str, Any]) -> list[FieldProblem]:
        """Removes unknown fields and disallowed nulls in place, and converts floats such as 1.0 to integers.

        Returns the unknown fields (reason FieldValueUnknown, perhaps with a "did you mean" hint), and
        malformed fields of embedded resources (FieldValueTypeInvalid). Malformed fields are removed too, but
        the caller must then reject the write.
        """
        pruner = Pruner(quiet=False)
        pruner.prune_object(
            self.root, obj, link=None, keep_unknown=self.root.preserves_unknown, is_resource=True
        )
        return pruner.problems

    def default(self, obj: dict[str, Any]) -> bool:
        """Fills in defaults after prune(), and returns whether it added any. Raises: TooLarge."""
        if not self.root.has_defaults:
            return False
        defaulter = _Defaulter()
        try:
            defaulter.fill(self.root, obj)
        except _TooManyDefaults:
            raise TooLarge(
                f"the defaults of the schema add more than {ADDED_MAX} values to the object"
            ) from None
        return defaulter.added_weight > 0

    def normalize_stored(self, obj: dict[str, Any]) -> None:
        """Prunes and defaults a stored object, whose schema may have changed since. It never fails."""
        Pruner(quiet=True).prune_object(
            self.root, obj, link=None, keep_unknown=self.root.preserves_unknown, is_resource=True
        )
        try:
            self.default(obj)
        except TooLarge:
            # The object must stay readable, so that it can be deleted. Writing it will fail.
            return

    def validate(
        self,
        obj: dict[str, Any],
        old: dict[str, Any] | None = None,
        *,
        status_only: bool = False,
        warnings: list[str] | None = None,
    ) -> list[Violation]:
        """Validates a pruned and defaulted object, including the CEL rules. Returns up to FAULTS_MAX errors.

        `old` is the stored object, in an update. Unchanged values need not satisfy the schema ("ratcheting"),
        and their failed rules are appended to `warnings`. `status_only` is for a write to the status
        subresource.
        """
        validation = _Validation(self.root, obj, ABSENT if old is None else old, status_only)
        try:
            violations = validation.check_schema()
            if self.root.has_rules:
                # Rules rely on the schema's types and size limits, so they do not run if those are violated.
                is_blocked = any(violation.reason in RULE_BLOCKING_REASONS for violation in violations)
                violations += [_RULES_SKIPPED] if is_blocked else validation.check_rules(warnings)
        except TooManySteps:
            return [_TOO_MANY_STEPS]
        return violations[:FAULTS_MAX]


class _Validation:
    """The state of one call of `CustomSchema.validate`.

    `old` is ABSENT in a create.
    """

    __slots__ = ("_budget", "_change_detector", "_obj", "_old", "_root", "_status_only")

    def __init__(self, root: SchemaNode, obj: Any, old: Any, status_only: bool) -> None:
        self._root = root
        self._obj = obj
        self._old = old
        self._status_only = status_only
        self._budget = ValidationBudget()
        self._change_detector = ChangeDetector()

    def check_schema(self) -> list[Violation]:
        """Checks everything except the CEL rules.

        The first pass ignores the old object. If it finds faults in an update, a second pass compares the two
        objects, and omits the faults of unchanged values.
        """
        validator = self._run_validator(self._obj, ABSENT)
        if not (validator.faults or validator.embedded_errors or validator.duplicates):
            return []
        if self._old is not ABSENT and validator.faults:
            validator = self._run_validator(self._obj, self._old)
        # As in Kubernetes, duplicate list items are allowed anywhere if the stored object already has any.
        if (
            self._old is not ABSENT
            and validator.duplicates
            and self._run_validator(self._old, ABSENT).duplicates
        ):
            validator.duplicates.clear()
        embedded = [] if self._status_only else validator.embedded_errors
        return [*violations_of(validator.faults), *embedded, *violations_of(validator.duplicates)]

    def check_rules(self, warnings: list[str] | None) -> list[Violation]:
        """Checks the CEL rules. They see the whole object, even in a write to the status subresource."""
        runner = RuleRunner(self._budget, self._change_detector)
        runner.run(self._root, self._obj, link=None, old=self._old)
        if runner.ratcheted and warnings is not None:
            warnings += map(str, violations_of(runner.ratcheted))
        return violations_of(runner.faults) if runner.faults else []

    def _run_validator(self, obj: dict[str, Any], old: Any) -> Validator:
        validator = Validator(self._budget, self._change_detector)
        if not self._status_only:
            validator.check(self._root, obj, link=None, old=old)
        elif "status" in obj and "status" in self._root.properties:
            node = self._root.properties["status"]
            validator.check(node, obj["status"], link=(None, "status"), old=old_field(old, "status"))
        return validator


class _TooManyDefaults(Exception):
    """The defaults of an object exceed ADDED_MAX."""


class _Defaulter:
    """Adds the defaults to one object, in place."""

    __slots__ = ("_spent", "added_weight")

    def __init__(self) -> None:
        # The weight of the defaults added so far. It tells the caller whether the object has changed.
        self.added_weight = 0
        # What counts toward ADDED_MAX: the added weight, plus a charge for scanning very large schemas.
        self._spent = 0

    def fill(self, node: SchemaNode, value: Any) -> None:
        """Adds the defaults of the node's descendants to `value`. Raises: _TooManyDefaults."""
        if type(value) is dict:
            defaulted = node.properties_with_defaults
            # Scanning many properties takes time even if it adds nothing, so every 8 count as a weight of 1.
            if len(defaulted) > 64:
                self._spend(len(defaulted) // 8)
            for key, child in defaulted:
                item = value.get(key)
                if item is None:
                    if child.default is None or (child.nullable and key in value):
                        continue
                    item = value[key] = self._copy_default(child)
                if child.has_defaults:
                    self.fill(child, item)
            if node.map_values is not None:
                self._fill_elements(node.map_values, value, value.items())
        elif type(value) is list and node.items is not None:
            self._fill_elements(node.items, value, enumerate(value))

    def _fill_elements(self, node: SchemaNode, container: Any, entries: Any) -> None:
        """Fills the values of a map or the items of a list. `entries` has (key or index, item)."""
        for key, item in entries:
            if item is None and not node.nullable and node.default is not None:
                item = container[key] = self._copy_default(node)
            if node.has_defaults:
                self.fill(node, item)

    def _copy_default(self, node: SchemaNode) -> Any:
        self.added_weight += node.default_weight
        self._spend(node.default_weight)
        # A deep copy, with numbers as Kubernetes stores them.
        return normalized(node.default)

    def _spend(self, amount: int) -> None:
        self._spent += amount
        if self._spent > ADDED_MAX:
            raise _TooManyDefaults
