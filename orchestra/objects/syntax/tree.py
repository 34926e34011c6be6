"""A parsed document as a tree of values with their lines.

The YAML and the JSON reader both feed `TreeBuilder`. It enforces the limits (depth, number of values,
expansion of aliases), finds duplicate keys, and never recurses, so that no input can exhaust the stack.
"""

from dataclasses import field
from typing import Any, TypeAlias

from orchestra.base.records import dataclass

DEPTH_MAX = 64
# In one document; enough for a list of some thousand pods.
VALUES_MAX = 250_000
# What aliases may add to all documents of a text.
EXPANDED_VALUES_MAX = 100_000
EXPANDED_BYTES_MAX = 16 * 1024 * 1024
PROBLEMS_MAX = 100

# The keys and list indexes that lead from the document to a value.
TreePath: TypeAlias = tuple[str | int, ...]

MERGE_KEY = "<<"


@dataclass(frozen=True, slots=True)
class TreeProblem:
    """A mistake in a document's syntax."""

    line: int
    path: TreePath
    message: str
    # The mistake is a duplicate key. The document can be used all the same, and has the last value.
    is_duplicate: bool = False


class Unreadable(Exception):
    """The rest of the document cannot be read."""

    def __init__(self, line: int, message: str) -> None:
        super().__init__(message)
        self.line = line
        self.message = message


@dataclass(slots=True)
class Node:
    """One value, as in JSON, with its line.

    text: an unquoted scalar as it was written (`yes`, `0777`), "" for a quoted one. keys: the line of each
    key of a mapping. values, text_bytes: the node's size with all aliases expanded.
    """

    line: int
    value: Any
    text: str = ""
    members: "dict[str, Node]" = field(default_factory=dict)
    keys: dict[str, int] = field(default_factory=dict)
    items: "list[Node]" = field(default_factory=list)
    values: int = 1
    text_bytes: int = 0
    height: int = 1

    def at(self, path: TreePath) -> "Node | None":
        """The node at a path, or None."""
        found: Node | None = self
        for step in path:
            if found is None:
                return None
            found = found._child(step)
        return found

    def line_at(self, path: TreePath) -> int:
        """The line of the value at a path, or else of its nearest existing parent."""
        node = self
        line = self.line
        for step in path:
            child = node._child(step)
            if child is None:
                return line
            line = node.keys.get(str(step), child.line) if node.members else child.line
            node = child
        return line

    def _child(self, step: str | int) -> "Node | None":
        if self.members:
            return self.members.get(str(step))
        if self.items and str(step).isdecimal() and int(step) < len(self.items):
            return self.items[int(step)]
        return None


# Shared by all scalars, which are most of the nodes. Never written to.
_NO_MEMBERS: dict[str, Node] = {}
_NO_KEYS: dict[str, int] = {}
_NO_ITEMS: list[Node] = []


@dataclass(frozen=True, slots=True)
class Document:
    """One document. root: None if it cannot be read; then `problems` says why."""

    root: Node | None
    problems: tuple[TreeProblem, ...] = ()


def unreadable_document(problem: Unreadable) -> Document:
    """A document that cannot be read at all."""
    return Document(None, (TreeProblem(problem.line, (), problem.message),))


@dataclass(slots=True)
class Budget:
    """What is left of a text's limits: values in the current document, and what aliases may add."""

    values: int = VALUES_MAX
    expanded_values: int = EXPANDED_VALUES_MAX
    expanded_bytes: int = EXPANDED_BYTES_MAX

    @property
    def is_used_up(self) -> bool:
        """Whether aliases have reached their limit; then the rest of the text is not read."""
        return self.expanded_values < 0 or self.expanded_bytes < 0

    def next_document(self) -> None:
        """Each document has its own limit of values."""
        self.values = VALUES_MAX

    def take(self, line: int) -> None:
        """Counts a value. Raises: Unreadable."""
        self.values -= 1
        if self.values < 0:
            raise Unreadable(line, f"more than {VALUES_MAX} values: split the document")

    def expand(self, line: int, values: int, text_bytes: int) -> None:
        """Counts what an alias stands for. Raises: Unreadable."""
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
class _Open:
    """A mapping or list that has not ended. key: the key whose value comes next.

    key_merges: the key is YAML's merge key `<<`, so the value's keys are added to the mapping.
    """

    node: Node
    is_mapping: bool
    anchor: str = ""
    key: str | None = None
    key_line: int = 0
    key_merges: bool = False
    merges: list[Node] = field(default_factory=list)


class TreeBuilder:
    """Builds one document from the events of a reader."""

    def __init__(self, budget: Budget) -> None:
        self.root: Node | None = None
        self._budget = budget
        self._problems: list[TreeProblem] = []
        self._open: list[_Open] = []
        self._anchors: dict[str, Node] = {}

    def document(self) -> Document | None:
        """The finished document; None if it is empty, as between two separators."""
        if self.root is None or self.root.value is None:
            return None
        return Document(self.root, tuple(self._problems))

    def unfinished_document(self, problem: Unreadable) -> Document:
        """A document that could not be read to its end, with the problems found so far."""
        return Document(None, (*self._problems, TreeProblem(problem.line, (), problem.message)))

    @property
    def path(self) -> TreePath:
        """The path of the next value."""
        steps: list[str | int] = []
        for frame in self._open:
            if not frame.is_mapping:
                steps.append(len(frame.node.items))
            elif frame.key is not None:
                steps.append(frame.key)
        return tuple(steps)

    def wants_key(self) -> bool:
        """Whether the next scalar is a key."""
        return bool(self._open) and self._open[-1].is_mapping and self._open[-1].key is None

    def start(self, line: int, *, mapping: bool, anchor: str = "") -> None:
        """A mapping or a list begins."""
        if self.wants_key():
            raise Unreadable(
                line,
                "a key must be a plain word, not a mapping or a list (a text that starts with { or [ needs "
                "quotes; {{ … }} is a template's placeholder, to be rendered first)",
            )
        if len(self._open) >= DEPTH_MAX:
            raise Unreadable(line, f"nested more than {DEPTH_MAX} levels deep")
        self._budget.take(line)
        node = Node(line, {} if mapping else [])
        if anchor:
            self._anchors.pop(anchor, None)
        self._open.append(_Open(node, mapping, anchor))

    def end(self) -> None:
        """The innermost mapping or list ends."""
        frame = self._open.pop()
        for merged in frame.merges:
            for key, member in merged.members.items():
                if key not in frame.node.members:
                    self._join(frame.node, key, merged.keys[key], member)
        if frame.anchor:
            self._anchors[frame.anchor] = frame.node
        self._add(frame.node)

    def key(self, text: str, line: int, *, plain: bool = False) -> None:
        """The key of the next value. plain: without quotes; only then can it be the merge key."""
        self._budget.take(line)
        frame = self._open[-1]
        frame.key = text
        frame.key_line = line
        frame.key_merges = plain and text == MERGE_KEY

    def scalar(self, value: Any, line: int, *, text: str = "", anchor: str = "") -> None:
        """A string, number, boolean or null."""
        size = len(value) if isinstance(value, str) else len(text)
        self._budget.take(line)
        node = Node(line, value, text, _NO_MEMBERS, _NO_KEYS, _NO_ITEMS, text_bytes=size)
        if anchor:
            self._anchors[anchor] = node
        self._add(node)

    def alias(self, name: str, line: int) -> None:
        """An alias, which repeats the value of an earlier anchor."""
        node = self._anchors.get(name)
        if node is None:
            raise Unreadable(
                line,
                f'alias "*{name[:64]}" names no anchor before it that is complete '
                '(a text that begins with "*" needs quotes)',
            )
        if self.wants_key():
            if not isinstance(node.value, str):
                raise Unreadable(line, f'alias "*{name[:64]}" cannot be a key: it is not a string')
            self.key(node.value, line)
            return
        self._budget.expand(line, node.values, node.text_bytes)
        if len(self._open) + node.height > DEPTH_MAX:
            raise Unreadable(line, f"nested more than {DEPTH_MAX} levels deep, with aliases expanded")
        self._add(node)

    def _add(self, node: Node) -> None:
        if not self._open:
            self.root = node
            return
        frame = self._open[-1]
        parent = frame.node
        if not frame.is_mapping:
            parent.items.append(node)
            parent.value.append(node.value)
            self._count(parent, node)
            return
        key = frame.key or ""
        if frame.key_merges:
            self._merge(frame, node)
        else:
            if key in parent.members:
                self._duplicate(frame, key)
            self._join(parent, key, frame.key_line, node)
        frame.key = None

    def _join(self, parent: Node, key: str, line: int, node: Node) -> None:
        parent.members[key] = node
        parent.keys[key] = line
        parent.value[key] = node.value
        self._count(parent, node)

    @staticmethod
    def _count(parent: Node, node: Node) -> None:
        parent.values += node.values + 1
        parent.text_bytes += node.text_bytes
        parent.height = max(parent.height, node.height + 1)

    def _merge(self, frame: _Open, node: Node) -> None:
        sources = node.items if isinstance(node.value, list) else [node]
        if any(not isinstance(source.value, dict) for source in sources):
            raise Unreadable(frame.key_line, f'"{MERGE_KEY}" merges mappings only')
        frame.merges.extend(sources)

    def _duplicate(self, frame: _Open, key: str) -> None:
        if len(self._problems) >= PROBLEMS_MAX:
            raise Unreadable(frame.key_line, f"more than {PROBLEMS_MAX} mistakes: the rest was not read")
        first = frame.node.keys[key]
        self._problems.append(
            TreeProblem(
                frame.key_line,
                self.path,
                f'duplicate key "{key[:64]}": it is on line {first} and again on line {frame.key_line}',
                is_duplicate=True,
            )
        )
