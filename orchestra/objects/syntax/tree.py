"""The tree of values with positions that holds a manifest, a Compose file or a file of settings.

`TreeBuilder` enforces the limits on depth, number of values and expansion of YAML aliases, and finds
duplicate keys. No tree is deeper than DEPTH_MAX, so recursion over one cannot overflow the stack.
"""

from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field, replace
from typing import Any, TypeAlias

DEPTH_MAX = 64
# The limit for one document. It suffices for a list of a few thousand pods.
DOCUMENT_VALUES_MAX = 250_000
# The limits for what the expansion of YAML aliases may add, in total over all documents of one input.
EXPANDED_VALUES_MAX = 100_000
EXPANDED_BYTES_MAX = 16 * 1024 * 1024
# The maximum number of duplicate keys that are reported for one document.
PROBLEMS_MAX = 100

# The keys and list indexes that lead from the document to a value.
TreePath: TypeAlias = tuple[str | int, ...]
Scalar: TypeAlias = str | int | float | bool | None
# A value in which nodes and plain Python values may be mixed.
Template: TypeAlias = "TreeNode | Scalar | Mapping[str, Template] | Sequence[Template]"

MERGE_KEY = "<<"


@dataclass(frozen=True, slots=True)
class TreeProblem:
    """A mistake in a document's syntax."""

    line: int
    path: TreePath
    message: str
    # Whether the mistake is a duplicate key. Such a document is still usable, and has the key's last value.
    is_duplicate: bool = False


class Unreadable(Exception):
    """Raised for an error after which the rest of the document cannot be parsed."""

    def __init__(self, line: int, message: str) -> None:
        super().__init__(message)
        self.line = line
        self.message = message


@dataclass(frozen=True, slots=True, order=True)
class Location:
    """A place in a file. str() is `compose.yaml:14`."""

    # The path for messages: relative to the working directory if the file is below it. It is empty if the
    # reader was given no name, or if the subject is in no file, such as a command line option.
    file: str
    # It counts from 1. 0 means the whole file.
    line: int = 0
    # The text as it was written, if variables were substituted into it, and otherwise "". It stays with
    # whatever is derived from that text.
    template: str = field(default="", compare=False, repr=False)

    def __str__(self) -> str:
        return f"{self.file}:{self.line}" if self.line else self.file


@dataclass(slots=True, eq=False)
class TreeNode:
    """One value of a document, with its position in the text.

    Finished nodes are never changed, so trees and YAML aliases can share them. A user may have written any
    type anywhere: for a node of another type, `members`, `items` and `text` return nothing.
    """

    value: "Scalar | dict[str, TreeNode] | list[TreeNode]"
    # For a member of a mapping, this is the place of its key.
    location: Location
    # The line on which the value itself begins, or 0 if no reader made the node.
    value_line: int = 0
    # An unquoted scalar as it was written, such as `yes` or `0777`. It is "" for all other nodes.
    spelling: str = ""
    # A YAML tag that means something to the application, such as `!reset` in a Compose file.
    tag: str = ""

    @property
    def line(self) -> int:
        """The line on which the value begins, which may be below its key."""
        return self.value_line or self.location.line

    @property
    def is_mapping(self) -> bool:
        return isinstance(self.value, dict)

    @property
    def is_list(self) -> bool:
        return isinstance(self.value, list)

    @property
    def members(self) -> "Mapping[str, TreeNode]":
        return self.value if isinstance(self.value, dict) else {}

    @property
    def items(self) -> "Sequence[TreeNode]":
        return self.value if isinstance(self.value, list) else ()

    @property
    def text(self) -> str | None:
        return self.value if isinstance(self.value, str) else None

    def member(self, key: str) -> "TreeNode":
        """Returns a member of a mapping. A missing one is null, at the mapping's location."""
        return self.members.get(key) or TreeNode(None, self.location)

    def derive(self, template: Template) -> "TreeNode":
        """Returns a tree whose new nodes have this node's location."""
        if isinstance(template, TreeNode):
            return template
        if template is None or isinstance(template, str | int | float):
            return TreeNode(template, self.location)
        if isinstance(template, Mapping):
            return TreeNode({key: self.derive(value) for key, value in template.items()}, self.location)
        return TreeNode([self.derive(item) for item in template], self.location)

    def substituted(self, text: str, template: str) -> "TreeNode":
        """Returns a node for the result of substituting variables into `template`."""
        return TreeNode(text, replace(self.location, template=template))

    def with_members(self, members: Mapping[str, Template]) -> "TreeNode":
        """Returns this mapping with members added or replaced."""
        return self.derive({**self.members, **members})

    def with_defaults(self, defaults: Mapping[str, Template]) -> "TreeNode":
        """Returns this mapping with the members that it lacks. Any other node is returned as it is."""
        missing = {key: value for key, value in defaults.items() if key not in self.members}
        return self.with_members(missing) if missing and self.is_mapping else self

    def without(self, key: str) -> "TreeNode":
        """Returns this mapping without one of its members."""
        return self.derive({name: member for name, member in self.members.items() if name != key})

    def plain(self) -> Any:
        """Returns the value as dictionaries, lists and scalars, as json.loads would."""
        if isinstance(self.value, dict):
            return {key: member.plain() for key, member in self.value.items()}
        if isinstance(self.value, list):
            return [item.plain() for item in self.value]
        return self.value

    def at(self, path: TreePath) -> "TreeNode | None":
        """Returns the node at a path below this node, or None."""
        node, depth = self._follow(path)
        return node if depth == len(path) else None

    def line_at(self, path: TreePath) -> int:
        """Returns the line of the key or list item at a path, or else of its nearest existing ancestor."""
        node, depth = self._follow(path)
        return node.location.line if depth else self.line

    def _follow(self, path: TreePath) -> "tuple[TreeNode, int]":
        """Returns the last node that exists along a path, and the number of steps to it."""
        node = self
        for depth, step in enumerate(map(str, path)):
            if step in node.members:
                node = node.members[step]
            elif node.items and step.isdecimal() and int(step) < len(node.items):
                node = node.items[int(step)]
            else:
                return node, depth
        return node, len(path)


@dataclass(frozen=True, slots=True)
class Document:
    """One document of a text. If it cannot be parsed, `root` is None and `problems` has the reason."""

    root: TreeNode | None
    problems: tuple[TreeProblem, ...] = ()


def unreadable_document(problem: Unreadable) -> Document:
    """Returns the `Document` for a text that cannot be parsed at all."""
    return Document(None, (TreeProblem(problem.line, (), problem.message),))


@dataclass(slots=True)
class Budget:
    """The remaining limits: on the values of the current document, and on what YAML aliases may add."""

    values: int = DOCUMENT_VALUES_MAX
    expanded_values: int = EXPANDED_VALUES_MAX
    expanded_bytes: int = EXPANDED_BYTES_MAX

    @property
    def is_used_up(self) -> bool:
        """Whether alias expansion has exceeded its limits, after which the rest of the text is not read."""
        return self.expanded_values < 0 or self.expanded_bytes < 0

    def next_document(self) -> None:
        """Resets the limit on values, which applies to each document separately."""
        self.values = DOCUMENT_VALUES_MAX

    def take(self, line: int) -> None:
        """Counts one value against the document's limit. Raises: Unreadable beyond the limit."""
        self.values -= 1
        if self.values < 0:
            raise Unreadable(line, f"more than {DOCUMENT_VALUES_MAX} values: split the document")

    def expand(self, line: int, values: int, text_bytes: int) -> None:
        """Counts the size of the value that an alias repeats. Raises: Unreadable beyond the limits."""
        self.expanded_values -= values
        self.expanded_bytes -= text_bytes
        if self.expanded_values < 0:
            raise Unreadable(
                line, f"aliases expand to more than {EXPANDED_VALUES_MAX} values: write out less of it"
            )
        if self.expanded_bytes < 0:
            raise Unreadable(
                line, f"aliases expand to more than {EXPANDED_BYTES_MAX // 2**20} MiB: write out less of it"
            )


@dataclass(slots=True)
class _OpenContainer:
    """A mapping or list whose end the parser has not reached yet."""

    node: TreeNode
    # The node's value, which is still growing.
    children: dict[str, TreeNode] | list[TreeNode]
    # The name of the node's YAML anchor, or "".
    anchor: str = ""
    # The key whose value comes next, or None if a key comes next.
    key: str | None = None
    key_line: int = 0
    # Whether `key` is YAML's merge key `<<`.
    is_merge_key: bool = False
    # The mappings that were given under `<<`. Their keys are added when this mapping ends.
    merges: list[TreeNode] = field(default_factory=list)


class TreeBuilder:
    """Builds one document. A reader calls `start`, `key`, `scalar`, `alias` and `end` in the text's order.

    `file` is the name for the nodes' locations. With `has_secrets`, no message quotes the text.
    """

    def __init__(self, budget: Budget, file: str = "", *, has_secrets: bool = False) -> None:
        self.root: TreeNode | None = None
        self._budget = budget
        self._file = file
        self._has_secrets = has_secrets
        self._problems: list[TreeProblem] = []
        self._open: list[_OpenContainer] = []
        self._anchors: dict[str, TreeNode] = {}

    def document(self) -> Document | None:
        """Returns the finished document, or None if it is empty, as between two `---` lines."""
        if self.root is None or self.root.value is None:
            return None
        return Document(self.root, tuple(self._problems))

    def unfinished_document(self, problem: Unreadable) -> Document:
        """Returns the document after a fatal `problem`: no root, and all problems that were found so far."""
        return Document(None, (*self._problems, TreeProblem(problem.line, (), problem.message)))

    @property
    def path(self) -> TreePath:
        """The path of the next value."""
        steps: list[str | int] = []
        for container in self._open:
            if isinstance(container.children, list):
                steps.append(len(container.children))
            elif container.key is not None:
                steps.append(container.key)
        return tuple(steps)

    def wants_key(self) -> bool:
        """Whether the next scalar is a key."""
        return bool(self._open) and self._open[-1].key is None and isinstance(self._open[-1].children, dict)

    def start(self, line: int, *, mapping: bool, anchor: str = "", tag: str = "") -> None:
        """Begins a mapping or a list."""
        if self.wants_key():
            raise Unreadable(
                line,
                "a key must be a plain word, not a mapping or a list (a text that starts with { or [ needs "
                "quotes; {{ … }} is a template's placeholder, to be rendered first)",
            )
        if len(self._open) >= DEPTH_MAX:
            raise Unreadable(line, f"nested more than {DEPTH_MAX} levels deep")
        self._budget.take(line)
        children: dict[str, TreeNode] | list[TreeNode] = {} if mapping else []
        node = TreeNode(children, self._next_location(line), line, tag=tag)
        if anchor:
            # Until `end`, an alias to this name is an error, even if an earlier node had the same anchor.
            self._anchors.pop(anchor, None)
        self._open.append(_OpenContainer(node, children, anchor))

    def end(self) -> None:
        """Ends the innermost open mapping or list."""
        container = self._open.pop()
        if isinstance(container.children, dict):
            for merged in container.merges:
                for key, member in merged.members.items():
                    container.children.setdefault(key, member)
        if container.anchor:
            self._anchors[container.anchor] = container.node
        self._add(container.node)

    def key(self, text: str, line: int, *, plain: bool = False) -> None:
        """Sets the key of the next value. `plain` means unquoted; only such a key can be the merge key."""
        self._budget.take(line)
        container = self._open[-1]
        container.key = text
        container.key_line = line
        container.is_merge_key = plain and text == MERGE_KEY

    def scalar(
        self, value: Scalar, line: int, *, spelling: str = "", anchor: str = "", tag: str = ""
    ) -> None:
        """Adds a string, a number, a boolean or null."""
        self._budget.take(line)
        node = TreeNode(value, self._next_location(line), line, spelling, tag)
        if anchor:
            self._anchors[anchor] = node
        self._add(node)

    def alias(self, name: str, line: int) -> None:
        """Adds a YAML alias, which repeats the value of an earlier anchor."""
        node = self._anchors.get(name)
        subject = "not YAML: an alias" if self._has_secrets else f'alias "*{name[:64]}"'
        if node is None:
            raise Unreadable(
                line,
                f"{subject} names no anchor before it that is complete "
                '(a text that begins with "*" needs quotes)',
            )
        if self.wants_key():
            if not isinstance(node.value, str):
                raise Unreadable(line, f"{subject} cannot be a key: it is not a string")
            self.key(node.value, line)
            return
        values, text_bytes, height = _expanded_size(node)
        self._budget.expand(line, values, text_bytes)
        if len(self._open) + height > DEPTH_MAX:
            raise Unreadable(line, f"nested more than {DEPTH_MAX} levels deep, with aliases expanded")
        self._add(replace(node, location=self._next_location(node.line)))

    def _next_location(self, line: int) -> Location:
        """Returns the location for the next value, which begins on `line`."""
        has_key = self._open and self._open[-1].key is not None
        return Location(self._file, self._open[-1].key_line if has_key else line)

    def _add(self, node: TreeNode) -> None:
        if not self._open:
            self.root = node
            return
        container = self._open[-1]
        if isinstance(container.children, list):
            container.children.append(node)
            return
        key = container.key or ""
        if container.is_merge_key:
            self._merge(container, node)
        else:
            if key in container.children:
                self._report_duplicate(container, key)
            container.children[key] = node
        container.key = None

    def _merge(self, container: _OpenContainer, node: TreeNode) -> None:
        sources = node.items if node.is_list else [node]
        if not all(source.is_mapping for source in sources):
            raise Unreadable(container.key_line, f'"{MERGE_KEY}" merges mappings only')
        container.merges.extend(sources)

    def _report_duplicate(self, container: _OpenContainer, key: str) -> None:
        if len(self._problems) >= PROBLEMS_MAX:
            raise Unreadable(container.key_line, f"more than {PROBLEMS_MAX} mistakes: the rest was not read")
        first = container.node.members[key].location.line
        if self._has_secrets:
            message = f"line {first} has the same key: remove one of them"
        else:
            message = (
                f'duplicate key "{key[:64]}": it is on line {first} and again on line {container.key_line}'
            )
        self._problems.append(TreeProblem(container.key_line, self.path, message, is_duplicate=True))


def _expanded_size(node: TreeNode) -> tuple[int, int, int]:
    """Returns a tree's number of values and keys, the total length of its scalars, and its number of levels.

    The walk takes time in proportion to the first number, which the `Budget` limits.
    """
    values = height = 1
    text_bytes = len(node.text or node.spelling)
    for child in node.items or node.members.values():
        child_values, child_bytes, child_height = _expanded_size(child)
        # The extra 1 counts the child's key. List items have no key, but are counted alike for simplicity.
        values += child_values + 1
        text_bytes += child_bytes
        height = max(height, child_height + 1)
    return values, text_bytes, height
