"""The schema of one version of a custom kind, and what it does to a whole object."""

from typing import Any

from orchestra.base.errors import TooLarge, Violation
from orchestra.objects.codec import FieldProblem
from orchestra.objects.schemas.correlation import ABSENT, Comparison, old_field
from orchestra.objects.schemas.defaulting import ADDED_MAX, Defaulter, TooManyDefaults
from orchestra.objects.schemas.faults import FAULTS_MAX, FORBIDDEN, violations_of
from orchestra.objects.schemas.nodes import Node, Props, compile_node
from orchestra.objects.schemas.pruning import Pruner
from orchestra.objects.schemas.validating import STEPS_MAX, TooManySteps, Validator

_TOO_MANY_STEPS = Violation(
    "",
    f"Forbidden: checking the object against its schema takes more than {STEPS_MAX} steps: "
    "make its lists shorter, or use fewer allOf, anyOf, oneOf and not in the schema",
    FORBIDDEN,
)


class Schema:
    """A version's openAPIV3Schema. It is compiled at its first use, and keeps no reference to the message.

    An object is a dict of plain JSON values, at most 64 levels deep. Its own apiVersion, kind and metadata
    are never changed. They may be left out of it, except for validate(), because schemas and rules may
    restrict apiVersion, kind, metadata.name and metadata.generateName.
    """

    __slots__ = ("_root", "_source")

    def __init__(self, props: Props) -> None:
        self._source = props.SerializeToString()
        self._root: Node | None = None

    @property
    def root(self) -> Node:
        """The node of the whole object."""
        if self._root is None:
            self._root, self._source = compile_node(Props.FromString(self._source)), b""
        return self._root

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
        comparison = Comparison()
        try:
            return self._violations(obj, old, status_only, comparison)[:FAULTS_MAX]
        except TooManySteps:
            return [_TOO_MANY_STEPS]

    def _violations(self, obj: Any, old: Any, status_only: bool, comparison: Comparison) -> list[Violation]:
        walk = self._walk(obj, ABSENT, status_only, comparison)
        if old is not None and walk.faults:
            walk = self._walk(obj, old, status_only, comparison)
        if old is not None and walk.duplicates and self._walk(old, ABSENT, False, comparison).duplicates:
            walk.duplicates.clear()
        if not (walk.faults or walk.embedded or walk.duplicates):
            return []
        embedded = [] if status_only else walk.embedded
        return [*violations_of(walk.faults), *embedded, *violations_of(walk.duplicates)]

    def _walk(self, obj: dict[str, Any], old: Any, status_only: bool, comparison: Comparison) -> Validator:
        walk = Validator(comparison)
        if not status_only:
            walk.check(self.root, obj, None, old)
        elif "status" in obj and (node := self.root.properties.get("status")):
            walk.check(node, obj["status"], (None, "status"), old_field(old, "status"))
        return walk
