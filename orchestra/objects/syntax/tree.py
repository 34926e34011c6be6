"""A parsed YAML or JSON document, as a tree in which every value has its line number for error messages.

`TreeBuilder` enforces the limits on depth, number of values and expansion of YAML aliases, and finds
duplicate keys. It never recurses, so no input can overflow the stack.
"""

from dataclasses import dataclass, field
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


@dataclass(slots=True)
class TreeNode:
    """One value of a document, with its position in the text."""

    line: int
    # The plain Python value, as json.loads would return it, including everything nested in it.
    value: Any
    # An unquoted scalar as it was written, such as `yes` or `0777`. It is "" for all other nodes.
    text: str = ""
    # For a mapping: the node of each key's value.
    members: "dict[str, TreeNode]" = field(default_factory=dict)
    # For a mapping: the line number of each key.
    keys: dict[str, int] = field(default_factory=dict)
    # For a list: the node of each item.
    items: "list[TreeNode]" = field(default_factory=list)
    # The size of the subtree with all aliases expanded: its number of values and keys, the total length of
    # its scalars, and its number of levels.
    values: int = 1
    text_bytes: int = 0
    height: int = 1
    # A YAML tag that means something to the application, such as `!reset` in a Compose file.
    tag: str = ""

    def at(self, path: TreePath) -> "TreeNode | None":
        """Returns the node at a path below this node, or None."""
        found: TreeNode | None = self
        for step in path:
            if found is None:
                return None
            found = found._child(step)
        return found

    def line_at(self, path: TreePath) -> int:
        """Returns the line of the key or list item at a path, or else of its nearest existing ancestor."""
        node = self
        line = self.line
        for step in path:
            child = node._child(step)
            if child is None:
                return line
            line = node.keys.get(str(step), child.line) if node.members else child.line
            node = child
        return line

    def _child(self, step: str | int) -> "TreeNode | None":
        if self.members:
            return self.members.get(str(step))
        if self.items and str(step).isdecimal() and int(step) < len(self.items):
            return self.items[int(step)]
        return None


# Shared by all scalars, which are most of the nodes. Never written to.
_NO_MEMBERS: dict[str, TreeNode] = {}
_NO_KEYS: dict[str, int] = {}
_NO_ITEMS: list[TreeNode] = []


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
    is_mapping: bool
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
    """Builds one document. A reader calls `start`, `key`, `scalar`, `alias` and `end` in the text's order."""

    def __init__(self, budget: Budget) -> None:
        self.root: TreeNode | None = None
        self._budget = budget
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
            if not container.is_mapping:
                steps.append(len(container.node.items))
            elif container.key is not None:
                steps.append(container.key)
        return tuple(steps)

    def wants_key(self) -> bool:
        """Whether the next scalar is a key."""
        return bool(self._open) and self._open[-1].is_mapping and self._open[-1].key is None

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
        node = TreeNode(line, {} if mapping else [], tag=tag)
        if anchor:
            # Until `end`, an alias to this name is an error, even if an earlier node had the same anchor.
            self._anchors.pop(anchor, None)
        self._open.append(_OpenContainer(node, mapping, anchor))

    def end(self) -> None:
        """Ends the innermost open mapping or list."""
        container = self._open.pop()
        for merged in container.merges:
            for key, member in merged.members.items():
                if key not in container.node.members:
                    self._set_member(container.node, key, merged.keys[key], member)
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

    def scalar(self, value: Any, line: int, *, text: str = "", anchor: str = "", tag: str = "") -> None:
        """Adds a string, a number, a boolean or null."""
        size = len(value) if isinstance(value, str) else len(text)
        self._budget.take(line)
        node = TreeNode(line, value, text, _NO_MEMBERS, _NO_KEYS, _NO_ITEMS, text_bytes=size, tag=tag)
        if anchor:
            self._anchors[anchor] = node
        self._add(node)

    def alias(self, name: str, line: int) -> None:
        """Adds a YAML alias, which repeats the value of an earlier anchor."""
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

    def _add(self, node: TreeNode) -> None:
        if not self._open:
            self.root = node
            return
        container = self._open[-1]
        parent = container.node
        if not container.is_mapping:
            parent.items.append(node)
            parent.value.append(node.value)
            self._add_size(parent, node)
            return
        key = container.key or ""
        if container.is_merge_key:
            self._merge(container, node)
        else:
            if key in parent.members:
                self._report_duplicate(container, key)
            self._set_member(parent, key, container.key_line, node)
        container.key = None

    def _set_member(self, parent: TreeNode, key: str, line: int, node: TreeNode) -> None:
        parent.members[key] = node
        parent.keys[key] = line
        parent.value[key] = node.value
        self._add_size(parent, node)

    @staticmethod
    def _add_size(parent: TreeNode, node: TreeNode) -> None:
        # The extra 1 counts the child's key. List items have no key, but are counted alike for simplicity.
        parent.values += node.values + 1
        parent.text_bytes += node.text_bytes
        parent.height = max(parent.height, node.height + 1)

    def _merge(self, container: _OpenContainer, node: TreeNode) -> None:
        sources = node.items if isinstance(node.value, list) else [node]
        if any(not isinstance(source.value, dict) for source in sources):
            raise Unreadable(container.key_line, f'"{MERGE_KEY}" merges mappings only')
        container.merges.extend(sources)

    def _report_duplicate(self, container: _OpenContainer, key: str) -> None:
        if len(self._problems) >= PROBLEMS_MAX:
            raise Unreadable(container.key_line, f"more than {PROBLEMS_MAX} mistakes: the rest was not read")
        first = container.node.keys[key]
        self._problems.append(
            TreeProblem(
                container.key_line,
                self.path,
                f'duplicate key "{key[:64]}": it is on line {first} and again on line {container.key_line}',
                is_duplicate=True,
            )
        )
