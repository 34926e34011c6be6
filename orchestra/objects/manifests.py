"""Loads manifests: decodes YAML or JSON text into objects, and reports every problem with its line number.

Objects of built-in kinds are validated here as the API server would validate a create, so that a user sees
all problems of a file before anything is sent. `load_documents` takes bytes, does no I/O, and accepts at most
BYTES_MAX of them.
"""

import json
from collections.abc import Iterator
from dataclasses import dataclass, field, replace
from typing import Any, cast

from orchestra.base.errors import Violation
from orchestra.objects import kinds
from orchestra.objects.codec import FieldProblem, decode, decode_manifest, render_path
from orchestra.objects.codec.problems import parse_path
from orchestra.objects.copying import copy_of
from orchestra.objects.generic import ratchet
from orchestra.objects.generic.defaults import set_defaults
from orchestra.objects.generic.lifecycle import prepare_create
from orchestra.objects.generic.validation import validate_create, warnings_of
from orchestra.objects.kinds.resources import view_for
from orchestra.objects.kinds.served import is_custom
from orchestra.objects.syntax.documents import read_documents
from orchestra.objects.syntax.tree import (
    Budget,
    Document,
    TreeNode,
    TreePath,
    Unreadable,
    unreadable_document,
)
from orchestra.pb import meta

PROBLEMS_MAX = 200
PATH_LENGTH_MAX = 512
MESSAGE_LENGTH_MAX = 1024

_QUOTES_HINT = "put it in quotes"
# These kinds contain CEL expressions, which only a master compiles and checks.
_WITH_CEL = (
    kinds.CUSTOM_RESOURCE_DEFINITION,
    kinds.MUTATING_WEBHOOK_CONFIGURATION,
    kinds.VALIDATING_WEBHOOK_CONFIGURATION,
    kinds.MUTATING_ADMISSION_POLICY,
    kinds.VALIDATING_ADMISSION_POLICY,
)


@dataclass(frozen=True, slots=True)
class ManifestProblem:
    """An error or a warning about a manifest. str() is `web.yaml:14: spec.replicas: must be …`."""

    # The name of the file or other input.
    source: str
    line: int
    # The field's path, or "" if the problem is not about a field.
    path: str
    message: str

    def __str__(self) -> str:
        position = f"{self.source}:{self.line}: "
        return position + (f"{self.path}: {self.message}" if self.path else self.message)


@dataclass(frozen=True, slots=True)
class ManifestObject:
    """An object as the manifest has it, without defaults, and its position in the text."""

    # A protobuf message, or the JSON value of a custom object.
    obj: Any
    source: str
    line: int
    # The object's JSON value. For a custom object, it is the same as `obj`.
    data: Any = field(default=None, compare=False, repr=False)
    # The object's syntax tree, with line numbers. It is kept only for objects that a master may still find
    # invalid (custom objects and those with CEL), so that the master's errors can be given lines.
    node: TreeNode | None = field(default=None, compare=False, repr=False)
    # Where the object is in its document, such as ("items", 2) in a List. It is empty at the top level.
    path: TreePath = field(default=(), compare=False, repr=False)

    def problem(self, path: TreePath, message: str) -> ManifestProblem:
        """Returns a problem that is located at one of the object's fields."""
        line = self.line if self.node is None else self.node.line_at(path)
        return _problem(self.source, line, render_path((*self.path, *path)), message)


@dataclass(frozen=True, slots=True)
class InvalidObject:
    """An object that is well-formed, but breaks rules of its kind."""

    manifest: ManifestObject
    problems: tuple[ManifestProblem, ...]

    def adds_nothing_to(self, stored: kinds.ApiObject) -> bool:
        """Whether the stored object has all these violations already, so that an update may repeat them."""
        trial = _as_created(self.manifest.obj)
        violations = validate_create(trial, compiles=False)
        return not ratchet.added(violations, trial, validate_create(stored, compiles=False), stored)


@dataclass(frozen=True, slots=True)
class ManifestResult:
    """The valid objects, and the errors of the invalid ones, both in the order of the text."""

    objects: tuple[ManifestObject, ...] = ()
    problems: tuple[ManifestProblem, ...] = ()
    # Findings that do not make an object invalid, such as a field that has no effect.
    warnings: tuple[ManifestProblem, ...] = ()
    # False if loading stopped early, so that the text may have more objects.
    is_whole: bool = True
    # The objects behind some of the `problems`.
    invalid: tuple[InvalidObject, ...] = ()


@dataclass(frozen=True, slots=True)
class _Item:
    """One API object in a document: the whole document, or an item of a List such as DeploymentList."""

    node: TreeNode
    # The object's JSON value. An item of a typed list inherits apiVersion and kind from the list.
    data: Any
    # The path from the document's root to the object.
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
    """Loads all objects of a text with any number of documents. Problems are returned, never raised.

    - `source`: the name of the input, for messages.
    - `by_name`: the caller needs only kinds, namespaces and names, so problems elsewhere are not reported.
    - `strict`: an unknown field is an error. Otherwise the field is left out, with a warning.
    - `partial`: an object may be incomplete, as for server-side apply. The rules of its kind are not checked.
    - `custom`: a kind of an API group that is not built in is accepted. Its `obj` is a plain JSON value,
      which the API client takes as it is. Only its metadata is checked.

    Limits: 16 MiB of text, 64 levels of nesting, 250,000 values in a document, and 200 problems. Expanding
    YAML aliases may add at most 100,000 values to the whole text.
    """
    loader = _Loader(source, by_name, strict, partial, custom)
    budget = Budget()
    is_whole = True
    try:
        for document in read_documents(data, budget):
            is_whole = loader.add_document(document)
            if not is_whole:
                break
    except Unreadable as unreadable:
        # The text cannot be parsed. Report that as a document that has this problem and no content.
        loader.add_document(unreadable_document(unreadable))
    return ManifestResult(
        tuple(loader.objects),
        tuple(loader.problems),
        tuple(loader.warnings),
        is_whole=is_whole and not budget.is_used_up,
        invalid=tuple(loader.invalid),
    )


class _Loader:
    """Collects the objects, errors and warnings of one input. `load_documents` explains the options."""

    def __init__(self, source: str, by_name: bool, strict: bool, partial: bool, custom: bool) -> None:
        self.objects: list[ManifestObject] = []
        self.invalid: list[InvalidObject] = []
        self.problems: list[ManifestProblem] = []
        self.warnings: list[ManifestProblem] = []
        self._source = source
        self._by_name = by_name
        self._strict = strict
        self._custom = custom
        self._expects_complete_objects = not (by_name or partial)

    def add_document(self, document: Document) -> bool:
        """Adds the objects of one document. Returns False if there are too many problems to continue."""
        first = len(self.problems)
        # Paths with syntax errors.
        invalid = set[TreePath]()
        for problem in document.problems:
            # A duplicate key is only a warning. But in strict mode a duplicate `kind` is an error: it
            # suggests two objects without a `---` between them, of which the first would be lost.
            if problem.is_duplicate and not (self._strict and problem.path == ("kind",)):
                if len(self.warnings) < PROBLEMS_MAX:
                    message = f"{problem.message}; the last value counts"
                    self.warnings.append(self._problem(problem.line, render_path(problem.path), message))
                continue
            self._add_problem(problem.line, render_path(problem.path), problem.message)
            invalid.add(problem.path)
        if document.root is not None:
            for item in self._items(document.root):
                is_valid = not any(path[: len(item.path)] == item.path for path in invalid)
                self._add_item(document.root, item, is_valid)
                if len(self.problems) >= PROBLEMS_MAX:
                    break
        self.problems[first:] = sorted(self.problems[first:], key=lambda problem: problem.line)
        if len(self.problems) < PROBLEMS_MAX:
            return True
        del self.problems[PROBLEMS_MAX:]
        last = self.problems[-1].line
        self._add_problem(last, "", f"{PROBLEMS_MAX} mistakes or more: the rest was not checked")
        return False

    def _add_problem(self, line: int, path: str, message: str) -> None:
        self.problems.append(self._problem(line, path, message))

    def _problem(self, line: int, path: str, message: str) -> ManifestProblem:
        return _problem(self._source, line, path, message)

    def _items(self, root: TreeNode) -> Iterator[_Item]:
        """Yields the document's object, or all items if it is a list, including those of nested lists."""
        pending = [_Item(root, root.plain(), ())]
        while pending:
            item = pending.pop()
            list_items = self._list_items(item)
            if list_items is None:
                yield item
            else:
                pending.extend(reversed(list_items))

    def _list_items(self, item: _Item) -> list[_Item] | None:
        """Returns the items of a List or of a typed list such as DeploymentList, otherwise None."""
        name = item.data.get("kind") if isinstance(item.data, dict) else None
        if not isinstance(name, str) or not name.endswith("List"):
            return None
        is_custom_list = self._custom and is_custom({**item.data, "kind": name.removesuffix("List")})
        kind = None if is_custom_list else kinds.BY_NAME.get(name.removesuffix("List"))
        # The name of a custom kind may itself end with "List".
        if name != "List" and kind is None and not (is_custom_list and _looks_like_list(item.data)):
            return None
        items_node = item.node.members.get("items")
        if items_node is None or items_node.value is None:
            return []
        path = (*item.path, "items")
        if not items_node.is_list:
            self._add_problem(item.node.line_at(("items",)), render_path(path), "expected a list of objects")
            return []
        # The items may leave out apiVersion and kind, and then inherit the list's.
        resource = kind and (view_for(item.data.get("apiVersion"), kind.kind) or kind)
        implied = {"apiVersion": resource.api_version, "kind": resource.kind} if resource else {}
        if is_custom_list:
            implied = {"apiVersion": item.data["apiVersion"], "kind": name.removesuffix("List")}
        return [
            _Item(node, {**implied, **data} if node.is_mapping else data, (*path, index))
            for index, (node, data) in enumerate(zip(items_node.items, item.data["items"], strict=True))
        ]

    def _add_item(self, root: TreeNode, item: _Item, is_valid: bool) -> None:
        """Decodes and validates one object. `is_valid` is False if it has a syntax error."""
        data = item.data
        is_custom_object = self._custom and isinstance(data, dict) and is_custom(data)
        decoder = _decode_custom if is_custom_object else decode_manifest
        obj, problems = decoder(data)
        if problems and not self._strict:
            # Unknown fields are the problems that only the strict decoding has.
            strict_problems = problems
            obj, problems = decoder(item.data, strict=False)
            for unknown in [each for each in strict_problems if each not in problems]:
                data = without_field(data, unknown.path)
                if len(self.warnings) < PROBLEMS_MAX:
                    path = (*item.path, *unknown.path)
                    self.warnings.append(
                        self._problem(root.line_at(path), render_path(path), unknown.message)
                    )
        if self._by_name:
            # Problems in the metadata and at the top level still count. With a misspelt `namespace`, for
            # example, the command would act on the object of that name in another namespace.
            problems = tuple(one for one in problems if len(one.path) < 2 or one.path[0] == "metadata")
        for problem in problems:
            path = (*item.path, *problem.path)
            # `with_quoting_hint` puts the value into the message, so it is skipped for a secret value.
            message = (
                problem.message if problem.sensitive else with_quoting_hint(problem.message, root.at(path))
            )
            self._add_problem(root.line_at(path), render_path(path), message)
        if obj is None:
            return
        if is_custom_object:
            custom_object = ManifestObject(data, self._source, item.node.line, data, item.node, item.path)
            # Of a custom object, only the metadata has been decoded.
            metadata = cast("meta.ObjectMeta", obj)
            if not problems and not (
                metadata.name or (metadata.generateName and self._expects_complete_objects)
            ):
                self.problems.append(custom_object.problem(("metadata", "name"), "is missing"))
            elif not problems and is_valid:
                self.objects.append(custom_object)
            return
        undecoded = [(*item.path, *problem.path) for problem in problems]
        if self._expects_complete_objects:
            # The compilation of CEL expressions is left to the master.
            errors = validate_create(_as_created(obj), compiles=False)
        else:
            errors = _check_name(obj)
        problems_before = len(self.problems)
        for violation in errors:
            path = (*item.path, *parse_path(violation.path))
            if not undecoded or _is_independent(root, path, violation, undecoded):
                self._add_problem(root.line_at(path), render_path(path), violation.message)
        if problems or not is_valid:
            return
        node = item.node if kinds.kind_of(obj) in _WITH_CEL else None
        manifest = ManifestObject(obj, self._source, item.node.line, data, node, item.path)
        if errors:
            self.invalid.append(InvalidObject(manifest, tuple(self.problems[problems_before:])))
        else:
            self.objects.append(manifest)
            warnings = warnings_of(obj) if self._expects_complete_objects else []
            for warning in warnings[: PROBLEMS_MAX - len(self.warnings)]:
                path = (*item.path, *parse_path(warning.path))
                self.warnings.append(self._problem(root.line_at(path), render_path(path), warning.message))


def _problem(source: str, line: int, path: str, message: str) -> ManifestProblem:
    # The path and the message quote keys and YAML anchors, which can be as long as the whole text.
    return ManifestProblem(
        source, line, _truncate(path, PATH_LENGTH_MAX), _truncate(message, MESSAGE_LENGTH_MAX)
    )


def _decode_custom(data: Any, *, strict: bool = True) -> tuple[Any, tuple[FieldProblem, ...]]:
    """The counterpart of `decode_manifest` for a custom object. It decodes and returns only the metadata."""
    decoded = decode(meta.ObjectMeta, data.get("metadata") or {}, strict=strict)
    return decoded.message, tuple(replace(one, path=("metadata", *one.path)) for one in decoded.problems)


def without_field(data: Any, path: TreePath) -> Any:
    """Returns a JSON value without the field at `path`. The argument is not changed."""
    rest = data.copy()
    if len(path) == 1:
        del rest[path[0]]
    else:
        rest[path[0]] = without_field(data[path[0]], path[1:])
    return rest


def _looks_like_list(data: dict[str, Any]) -> bool:
    """Whether a manifest looks like a list: it has `items`, and no name."""
    metadata = data.get("metadata")
    return "items" in data and not (isinstance(metadata, dict) and {"name", "generateName"} & set(metadata))


def _check_name(obj: kinds.ApiObject) -> list[Violation]:
    return [] if obj.metadata.name else [Violation("metadata.name", "is missing")]


def _is_independent(root: TreeNode, path: TreePath, violation: Violation, undecoded: list[TreePath]) -> bool:
    """Whether a violation is not merely a consequence of the `undecoded` fields, which failed to decode.

    For a misspelt `comand`, this avoids a second error that `command` is missing.
    """
    # Any field that failed to decode may be the reason that something else is missing: either a required
    # field (`root.at` finds none), or the target of a reference (FieldValueNotFound), such as a volume.
    if violation.reason == "FieldValueNotFound" or root.at(path) is None:
        return False
    return not any(path[: len(bad)] == bad or bad[: len(path)] == path for bad in undecoded)


def _as_created(obj: kinds.ApiObject) -> kinds.ApiObject:
    """Returns a copy of the object as a create would store it, for validation."""
    trial = copy_of(obj)
    set_defaults(trial)
    # These are placeholders for what the server would choose.
    return prepare_create(trial, now_ns=0, uid="0", name_suffix="00000")


def _truncate(text: str, length_max: int) -> str:
    return text if len(text) <= length_max else text[: length_max - 1] + "…"


def with_quoting_hint(message: str, node: TreeNode | None) -> str:
    """Completes a message that ends with "put it in quotes" with the quoted value to write.

    The value is spelt as in the manifest, which may differ from what YAML reads it as: `1.10` is read as 1.1.
    """
    if node is None or not node.spelling or not message.endswith(_QUOTES_HINT):
        return message
    read_as = json.dumps(node.value)
    written = node.spelling[:64]
    quoted = json.dumps(written, ensure_ascii=False)
    if read_as == node.spelling:
        return f"{message}: {quoted}"
    return f"expected a string, got {written}, which YAML reads as {read_as}: {_QUOTES_HINT}: {quoted}"
