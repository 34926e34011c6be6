"""Lint rules for habits that make code hard to read, and for which ruff has no rule.

`./scripts/check` runs this program on the product and its scripts. Given files or folders, it checks only those.
CONTRIBUTING.md explains the style under "Writing".
"""

import ast
import os
import re
import sys
from collections import Counter
from collections.abc import Iterator
from pathlib import Path

ROOT = Path(__file__).resolve().parents[2]
CHECKED_FOLDERS = ("orchestra", "agents", "scripts")
# This file names the words that it bans.
EXEMPT_FILE = Path(__file__).resolve()
# A folder with more modules needs subpackages, unless it is a list: one module for each verb, kind, and so on.
MODULES_PER_FOLDER_MAX = 25
LIST_FOLDERS = (
    ROOT / "orchestra" / "cli" / "verbs",
    ROOT / "orchestra" / "objects" / "strategies",
    ROOT / "orchestra" / "pb",
    ROOT / "scripts" / "benchmarks",
    ROOT / "scripts" / "chaos_scenarios",
)
# A line may keep a banned word with this comment, for example the name of a field that a release has stored.
EXEMPTION = "# released name"

# Each key is a pattern of lower-case words, and its value is the standard term to write instead.
BANNED_WORDS = {
    "mend(?:s|ed|ing|er)?": "fix, repair",
    "doors?": "API, endpoint, front end",
    "wings?": "package",
    "anew": "again",
    "for good|for ever": "permanently, forever",
    "(?:un)?heed(?:s|ed|ing)?": "honor, ignored",
    "g[ia]v(?:e|es|en|ing)[ _]way": "yield",
    "premises?": "precondition",
    "(?:mis)?judg(?:e|es|ed|ing|e?ment)": "evaluate, check, reference implementation",
    "turns? of the (?:event )?loop": "event loop iteration",
    "keepers?": "what it does, such as provisioner or issuer",
    "census(?:es)?": "index, counter",
    "haste|relief|sights|crews?": "what it is",
    "whoever": "the noun, such as a caller",
}
_BANNED = re.compile(f"(?<![a-z])(?:{'|'.join(f'({words})' for words in BANNED_WORDS)})(?![a-z])")
_WORD_BREAK_IN_CAMEL_CASE = re.compile("(?<=[a-z])(?=[A-Z])")
# A label such as "Raises:", a pointer to another place, or the names of arguments.
_POOR_OPENING = re.compile(r"(Raises|Returns|Bound|Units|Source):|See |`?[a-z_]\w*`?(, `?\w+`?)*: ")

# A line number and a message.
Finding = tuple[int, str]


def banned_words(source: str) -> Iterator[Finding]:
    """Finds private words for things that have a standard term, in names, comments and strings."""
    lines = _WORD_BREAK_IN_CAMEL_CASE.sub("_", source).lower().split("\n")
    replacements = list(BANNED_WORDS.values())
    for number, line in enumerate(lines, 1):
        match = _BANNED.search(line)
        if match and match.lastindex and EXEMPTION not in line:
            yield number, f"instead of '{match[0]}', write: {replacements[match.lastindex - 1]}"


def _is_sequence_literal(node: ast.expr) -> bool:
    if isinstance(node, ast.Constant):
        return isinstance(node.value, str | bytes)
    return isinstance(node, ast.JoinedStr | ast.List | ast.Tuple)


def _is_condition(node: ast.expr) -> bool:
    if isinstance(node, ast.Call):
        return isinstance(node.func, ast.Name) and node.func.id in ("bool", "any", "all", "isinstance")
    if isinstance(node, ast.UnaryOp):
        return isinstance(node.op, ast.Not)
    if isinstance(node, ast.BoolOp):
        return any(map(_is_condition, node.values))
    return isinstance(node, ast.Compare)


def _is_empty_literal(node: ast.expr) -> bool:
    return isinstance(node, ast.Tuple | ast.List) and not node.elts


def _repeats_by_condition(node: ast.BinOp) -> bool:
    """Whether the expression has the form `"text" * bool(x)`."""
    if not isinstance(node.op, ast.Mult):
        return False
    operands = (node.left, node.right)
    return any(map(_is_sequence_literal, operands)) and any(map(_is_condition, operands))


def _hides_condition(iterable: ast.expr) -> bool:
    """Whether a loop's iterable has the form `items if condition else ()`."""
    if not isinstance(iterable, ast.IfExp):
        return False
    return _is_empty_literal(iterable.body) or _is_empty_literal(iterable.orelse)


def _assigns_unrelated_values(node: ast.Assign) -> bool:
    """Whether the statement has the form `a, b = x, y`, and is no swap, in which a value reads a target."""
    target = node.targets[0]
    if not isinstance(target, ast.Tuple) or not isinstance(node.value, ast.Tuple):
        return False
    if any(isinstance(part, ast.Starred) for part in target.elts + node.value.elts):
        return False
    names = [ast.unparse(part) for part in target.elts]
    for position, value in enumerate(node.value.elts):
        other_targets = names[:position] + names[position + 1 :]
        parts = (
            part for part in ast.walk(value) if isinstance(part, ast.Name | ast.Attribute | ast.Subscript)
        )
        if any(ast.unparse(part) in other_targets for part in parts):
            return False
    return True


def _subject_of(condition: ast.expr) -> ast.expr:
    """Returns `x` of the conditions `x`, `not x` and `x is None`: the one place where `:=` is easy to see."""
    if isinstance(condition, ast.UnaryOp) and isinstance(condition.op, ast.Not):
        return condition.operand
    if isinstance(condition, ast.Compare) and len(condition.ops) == 1:
        return condition.left
    return condition


def golfed_code(tree: ast.Module) -> Iterator[Finding]:
    """Finds idioms that save a line and cost a second reading, and docstrings that open poorly."""
    # The walk visits a statement before its condition, so the set is complete when it is needed.
    subjects: set[ast.expr] = set()
    for node in ast.walk(tree):
        if isinstance(node, ast.If | ast.While):
            subjects.add(_subject_of(node.test))
        elif isinstance(node, ast.For | ast.AsyncFor | ast.comprehension):
            if isinstance(node, ast.comprehension):
                subjects.update(map(_subject_of, node.ifs))
            if _hides_condition(node.iter):
                yield node.iter.lineno, "put the condition in an `if` around the loop"
        elif isinstance(node, ast.NamedExpr) and node not in subjects:
            yield node.lineno, "`:=` inside a longer expression: assign the name in a statement first"
        elif isinstance(node, ast.BinOp) and _repeats_by_condition(node):
            yield node.lineno, "multiplication by a condition: write `x if condition else y`"
        elif isinstance(node, ast.Assign) and _assigns_unrelated_values(node):
            yield node.lineno, "`a, b = x, y`: write one statement for each value"
        elif isinstance(node, ast.Module | ast.ClassDef | ast.FunctionDef | ast.AsyncFunctionDef):
            docstring = ast.get_docstring(node) or ""
            if _POOR_OPENING.match(docstring):
                yield node.body[0].lineno, "a docstring says first what the thing is or does"


def _modules_named_by(statement: ast.Import | ast.ImportFrom) -> list[str | None]:
    if isinstance(statement, ast.Import):
        return [each.name for each in statement.names]
    return [statement.module, *(f"{statement.module}.{each.name}" for each in statement.names)]


def _own_nodes(scope: ast.AST) -> Iterator[ast.AST]:
    """Yields the nodes of a function, without those of the functions that it defines."""
    for node in ast.iter_child_nodes(scope):
        if not isinstance(node, ast.FunctionDef | ast.AsyncFunctionDef):
            yield node
            yield from _own_nodes(node)


def unchecked_imports(tree: ast.Module) -> Iterator[Finding]:
    """Finds calls of `import_in_thread` that no import statement shows to mypy and import-linter."""
    for function in ast.walk(tree):
        if not isinstance(function, ast.FunctionDef | ast.AsyncFunctionDef):
            continue
        nodes = list(_own_nodes(function))
        imports = [node for node in nodes if isinstance(node, ast.Import | ast.ImportFrom)]
        for node in nodes:
            match node:
                case ast.Call(ast.Name("import_in_thread"), [ast.Constant(str(module))]):
                    later = (each for each in imports if each.lineno > node.lineno)
                    if not any(module in _modules_named_by(each) for each in later):
                        yield node.lineno, f"an import statement for {module} must follow in this function"
                case ast.Call(ast.Name("import_in_thread")):
                    yield node.lineno, "the argument of `import_in_thread` must be a string literal"


def findings_in(source: str) -> list[Finding]:
    """Returns all findings in the source of one module, ordered by line."""
    tree = ast.parse(source)
    imports = unchecked_imports(tree) if "import_in_thread" in source else ()
    return sorted([*banned_words(source), *golfed_code(tree), *imports])


def crowded_folders(sources: list[Path]) -> list[Path]:
    """Returns the folders that hold too many of these source files."""
    counts = Counter(path.parent for path in sources if path.parent not in LIST_FOLDERS)
    return [folder for folder, count in counts.items() if count > MODULES_PER_FOLDER_MAX]


def main(arguments: list[str]) -> int:
    places = [Path(argument).resolve() for argument in arguments] or [ROOT / name for name in CHECKED_FOLDERS]
    sources = []
    for place in places:
        sources += sorted(place.rglob("*.py")) if place.is_dir() else [place]
    sources = [path for path in sources if "_pb2" not in path.name and path != EXEMPT_FILE]
    problems = [
        f"{os.path.relpath(folder)}: more than {MODULES_PER_FOLDER_MAX} modules: group them by subject"
        for folder in crowded_folders(sources)
    ]
    for path in sources:
        for line, message in findings_in(path.read_text(encoding="utf-8")):
            problems.append(f"{os.path.relpath(path)}:{line}: {message}")
    for problem in problems:
        print(problem)
    return 1 if problems else 0


if __name__ == "__main__":
    sys.exit(main(sys.argv[1:]))
