"""Reads manifests: YAML or JSON text to objects, and all mistakes with their lines.

Works on bytes, from a file, standard input or the network.
"""

import json
import re
from collections.abc import Iterator
from dataclasses import field, replace
from typing import Any, cast

from orchestra.base.errors import Violation
from orchestra.base.records import dataclass
from orchestra.objects import kinds
from orchestra.objects.codec import FieldProblem, decode, decode_manifest, render_path
from orchestra.objects.codec.problems import MapKey
from orchestra.objects.copying import copy_of
from orchestra.objects.generic.defaults import set_defaults
from orchestra.objects.generic.lifecycle import prepare_create
from orchestra.objects.generic.validation import validate_create, warnings_of
from orchestra.objects.kinds.resources import view_for
from orchestra.objects.kinds.served import is_custom
from orchestra.objects.syntax.documents import BYTES_MAX, read_documents
from orchestra.objects.syntax.tree import Budget, Document, Node, TreePath, Unreadable, unreadable_document
from orchestra.pb import meta

__all__ = ["BYTES_MAX", "ManifestObject", "ManifestResult", "Problem", "load_documents"]

PROBLEMS_MAX = 200
PATH_LENGTH_MAX = 512
MESSAGE_LENGTH_MAX = 1024

_STEP = re.compile(r"([^.\[\]]+)|\[([^\]]*)\]")
_QUOTES_HINT = "put it in quotes"
# Only a master compiles the expressions of these kinds.
_WITH_CEL = (
    kinds.CUSTOM_RESOURCE_DEFINITION,
    kinds.MUTATING_WEBHOOK_CONFIGURATION,
    kinds.VALIDATING_WEBHOOK_CONFIGURATION,
    kinds.VALIDATING_ADMISSION_POLICY,
)


@dataclass(frozen=True, slots=True)
class Problem:
    """One mistake in a manifest. str() is `web.yaml:14: spec.replicas: must be …`."""

    source: str
    line: int
    path: str
    message: str

    def __str__(self) -> str:
        position = f"{self.source}:{self.line}: "
        return position + (f"{self.path}: {self.message}" if self.path else self.message)


@dataclass(frozen=True, slots=True)
class ManifestObject:
    """An object as it is written, without defaults, and its position."""

    # A message, or the JSON value of a custom object.
    obj: Any
    source: str
    line: int
    # Its JSON form.
    data: Any = field(default=None, compare=False, repr=False)
    # For an object that only a master can check wholly: its values with their lines, and its place in a list.
    node: Node | None = field(default=None, compare=False, repr=False)
    path: TreePath = field(default=(), compare=False, repr=False)

    def problem(self, path: TreePath, message: str) -> Problem:
        """A mistake in one of the object's fields."""
        line = self.line if self.node is None else self.node.line_at(path)
        return _problem(self.source, line, render_path((*self.path, *path)), message)


@dataclass(frozen=True, slots=True)
class ManifestResult:
    """The correct objects, and the mistakes of the others, both in the order of the text.

    warnings: fields of correct objects that do not work as they look.
    is_whole: False if reading stopped early, so that more objects may follow.
    """

    objects: tuple[ManifestObject, ...] = ()
    problems: tuple[Problem, ...] = ()
    warnings: tuple[Problem, ...] = ()
    is_whole: bool = True


@dataclass(frozen=True, slots=True)
class _Item:
    """One object in a document. data: its value, with apiVersion and kind from the list around it."""

    node: Node
    data: Any
    path: TreePath


def load_documents(
    data: bytes,
    source: str,
    *,
    by_name: bool = False,
    strict: bool = True,
    partial: bool = False,
    custom: bool = False,
) -> ManifestResult:
    """Reads all objects of a text, with any number of documents. Mistakes are returned, never raised.

    by_name: the caller needs only kinds, namespaces and names; mistakes elsewhere are not reported.
    Without `strict`, an unknown field is left out with a warning, and is no mistake.
    partial: an object may be a part of one, for server-side apply. The rules of its kind do not apply.
    custom: a kind in another API group is no mistake. Its `obj` is a plain JSON value, which `Client` takes,
    and of which only the metadata is checked.
    Bound: 16 MiB of text, 64 levels, 250,000 values in a document, 100,000 more by aliases, 200 mistakes.
    """
    loader = _Loader(source, by_name, strict, partial, custom)
    budget = Budget()
    is_whole = True
    try:
        for document in read_documents(data, budget):
            is_whole = loader.take(document)
            if not is_whole:
                break
    except Unreadable as unreadable:
        loader.take(unreadable_document(unreadable))
    return ManifestResult(
        tuple(loader.objects),
        tuple(loader.problems),
        tuple(loader.warnings),
        is_whole=is_whole and not budget.is_used_up,
    )


class _Loader:
    """Collects the objects and mistakes of one source."""

    def __init__(self, source: str, by_name: bool, strict: bool, partial: bool, custom: bool) -> None:
        self.objects: list[ManifestObject] = []
        self.problems: list[Problem] = []
        self.warnings: list[Problem] = []
        self._source = source
        self._by_name = by_name
        self._strict = strict
        self._custom = custom
        self._is_whole = not (by_name or partial)

    def take(self, document: Document) -> bool:
        """Adds one document. Returns False when there are too many mistakes to go on."""
        first = len(self.problems)
        # Paths with syntax errors.
        invalid = set[TreePath]()
        for problem in document.problems:
            # A second `kind` shows that a separator is missing, and with it a whole object.
            if problem.is_duplicate and not (self._strict and problem.path == ("kind",)):
                if len(self.warnings) < PROBLEMS_MAX:
                    message = f"{problem.message}; the last value counts"
                    self.warnings.append(self._problem(problem.line, render_path(problem.path), message))
                continue
            self._add(problem.line, render_path(problem.path), problem.message)
            invalid.add(problem.path)
        if document.root is not None:
            for item in self._items(document.root):
                is_valid = not any(path[: len(item.path)] == item.path for path in invalid)
                self._take_item(document.root, item, is_valid)
                if len(self.problems) >= PROBLEMS_MAX:
                    break
        self.problems[first:] = sorted(self.problems[first:], key=lambda problem: problem.line)
        if len(self.problems) < PROBLEMS_MAX:
            return True
        del self.problems[PROBLEMS_MAX:]
        last = self.problems[-1].line
        self._add(last, "", f"{PROBLEMS_MAX} mistakes or more: the rest was not checked")
        return False

    def _add(self, line: int, path: str, message: str) -> None:
        self.problems.append(self._problem(line, path, message))

    def _problem(self, line: int, path: str, message: str) -> Problem:
        return _problem(self._source, line, path, message)

    def _items(self, root: Node) -> Iterator[_Item]:
        """The object of a document, or all objects of a list, also of lists inside it."""
        pending = [_Item(root, root.value, ())]
        while pending:
            item = pending.pop()
            members = self._list_items(item)
            if members is None:
                yield item
            else:
                pending.extend(reversed(members))

    def _list_items(self, item: _Item) -> list[_Item] | None:
        """The items of a List or a typed list, as DeploymentList; None for any other object."""
        name = item.data.get("kind") if isinstance(item.data, dict) else None
        if not isinstance(name, str) or not name.endswith("List"):
            return None
        is_custom_list = self._custom and is_custom({**item.data, "kind": name.removesuffix("List")})
        kind = None if is_custom_list else kinds.BY_NAME.get(name.removesuffix("List"))
        # The name of a custom kind may itself end with "List".
        if name != "List" and kind is None and not (is_custom_list and _has_only_items(item.data)):
            return None
        members = item.node.members.get("items")
        if members is None or members.value is None:
            return []
        path = (*item.path, "items")
        if not isinstance(members.value, list):
            self._add(item.node.line_at(("items",)), render_path(path), "expected a list of objects")
            return []
        form = kind and (view_for(item.data.get("apiVersion"), kind.kind) or kind)
        implied = {"apiVersion": form.api_version, "kind": form.kind} if form else {}
        if is_custom_list:
            implied = {"apiVersion": item.data["apiVersion"], "kind": name.removesuffix("List")}
        return [
            _Item(
                node,
                {**implied, **node.value} if isinstance(node.value, dict) else node.value,
                (*path, index),
            )
            for index, node in enumerate(members.items)
        ]

    def _take_item(self, root: Node, item: _Item, is_valid: bool) -> None:
        data = item.data
        is_plain = self._custom and isinstance(data, dict) and is_custom(data)
        decoder = _decode_custom if is_plain else decode_manifest
        obj, problems = decoder(data)
        if problems and not self._strict:
            every = problems
            (obj, problems) = decoder(item.data, strict=False)
            for unknown in [one for one in every if one not in problems][: PROBLEMS_MAX - len(self.warnings)]:
                path = (*item.path, *unknown.path)
                self.warnings.append(self._problem(root.line_at(path), render_path(path), unknown.message))
                data = without(data, unknown.path)
        if self._by_name:
            # Mistakes in metadata and at the top level count: they may hide the namespace, and the name would
            # then refer to another object.
            problems = tuple(one for one in problems if len(one.path) < 2 or one.path[0] == "metadata")
        for problem in problems:
            path = (*item.path, *problem.path)
            message = problem.message if problem.sensitive else with_quotes(problem.message, root.at(path))
            self._add(root.line_at(path), render_path(path), message)
        if obj is None:
            return
        if is_plain:
            found_custom = ManifestObject(data, self._source, item.node.line, data, item.node, item.path)
            # Of a custom object, only the metadata has been decoded.
            metadata = cast("meta.ObjectMeta", obj)
            if not problems and not (metadata.name or (metadata.generateName and self._is_whole)):
                self.problems.append(found_custom.problem(("metadata", "name"), "is missing"))
            elif not problems and is_valid:
                self.objects.append(found_custom)
            return
        undecoded = [(*item.path, *problem.path) for problem in problems]
        found = validate_create(_as_created(obj), compiles=False) if self._is_whole else _check_name(obj)
        violations = [each for each in found if not each.lenient]
        for violation in violations:
            path = (*item.path, *_steps(violation.path))
            if not undecoded or _is_independent(root, path, violation, undecoded):
                self._add(root.line_at(path), render_path(path), violation.message)
        if not violations and not problems and is_valid:
            node = item.node if kinds.kind_of(obj) in _WITH_CEL else None
            self.objects.append(ManifestObject(obj, self._source, item.node.line, data, node, item.path))
            warnings = found + warnings_of(obj) if self._is_whole else []
            for warning in warnings[: PROBLEMS_MAX - len(self.warnings)]:
                path = (*item.path, *_steps(warning.path))
                self.warnings.append(self._problem(root.line_at(path), render_path(path), warning.message))


def _problem(source: str, line: int, path: str, message: str) -> Problem:
    # A key or an anchor can be as long as the text itself.
    return Problem(source, line, _cut(path, PATH_LENGTH_MAX), _cut(message, MESSAGE_LENGTH_MAX))


def _decode_custom(data: Any, *, strict: bool = True) -> tuple[Any, tuple[FieldProblem, ...]]:
    """As `decode_manifest`, for a custom object. It decodes only the metadata."""
    decoded = decode(meta.ObjectMeta, data.get("metadata") or {}, strict=strict)
    return decoded.message, tuple(replace(one, path=("metadata", *one.path)) for one in decoded.problems)


def without(data: Any, path: TreePath) -> Any:
    """An object's JSON form without one field. Aliases may share its parts, so that these are copied."""
    rest = data.copy()
    if len(path) == 1:
        del rest[path[0]]
    else:
        rest[path[0]] = without(data[path[0]], path[1:])
    return rest


def _has_only_items(data: dict[str, Any]) -> bool:
    metadata = data.get("metadata")
    return "items" in data and not (isinstance(metadata, dict) and {"name", "generateName"} & set(metadata))


def _check_name(obj: kinds.ApiObject) -> list[Violation]:
    return [] if obj.metadata.name else [Violation("metadata.name", "is missing")]


def _is_independent(root: Node, path: TreePath, violation: Violation, undecoded: list[TreePath]) -> bool:
    """Whether a violation is no consequence of fields that could not be decoded.

    For a misspelt `comand`, that `command` is missing is not reported too.
    """
    if violation.reason == "FieldValueNotFound" or root.at(path) is None:
        return False
    return not any(path[: len(bad)] == bad or bad[: len(path)] == path for bad in undecoded)


def _as_created(obj: kinds.ApiObject) -> kinds.ApiObject:
    """The object as a create would store it, for validation."""
    trial = copy_of(obj)
    set_defaults(trial)
    return prepare_create(trial, now_ns=0, uid="0", name_suffix="00000")


def _cut(text: str, length_max: int) -> str:
    return text if len(text) <= length_max else text[: length_max - 1] + "…"


def with_quotes(message: str, node: Node | None) -> str:
    """Adds to "put it in quotes" the word to write, as it stands in the text and not as YAML reads it."""
    if node is None or not node.text or not message.endswith(_QUOTES_HINT):
        return message
    read_as = json.dumps(node.value)
    quoted = json.dumps(node.text[:64], ensure_ascii=False)
    if read_as == node.text:
        return f"{message}: {quoted}"
    return f"expected a string, got {node.text[:64]}, which YAML reads as {read_as}: {_QUOTES_HINT}: {quoted}"


def _steps(path: str) -> TreePath:
    """Parses a violation's path, as `spec.containers[0].limits[cpu]`."""
    steps: list[str | int] = []
    for found in _STEP.finditer(path):
        name, bracket = found.groups()
        if name is not None:
            steps.append(name)
        else:
            steps.append(int(bracket) if bracket.isdecimal() and len(bracket) < 10 else MapKey(bracket))
    return tuple(steps)
