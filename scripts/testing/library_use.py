"""Keeps the product from patching the standard library or a dependency, and from using their private names.

`./scripts/check` runs this program. It also reads the programs that the product holds in strings. It knows no
types, so it takes a private attribute for another's if the module that uses it does not define it.
"""

import ast
import pkgutil
import re
import sys
from collections.abc import Iterator
from pathlib import Path
from typing import NamedTuple

ROOT = Path(__file__).resolve().parents[2]
CHECKED_FOLDERS = ("orchestra", "agents")


class Allowance(NamedTuple):
    """The terms on which a use may stay. Its reason is in a comment at the use."""

    # The versions of Python or of the library on which the use may rely. A unit test fails on any other.
    bound: str
    # A test that fails if the name changes.
    test: str


_PYTHON = "python<3.16"
_CONNECTOR = Allowance(
    "aiohttp<4",
    "tests/integration/access/test_local_socket.py::test_an_agents_event_loop_reaches_the_registry_at_the_local_socket",
)
# By file and by what it uses.
ALLOWED = {
    ("agents/orchestra_agent/runtime/spawner/containers/child.py", "sys.meta_path"): Allowance(
        _PYTHON, "tests/integration/test_unpatched.py::test_without_finders_nothing_can_be_imported"
    ),
    ("orchestra/aio/loop_monitor.py", "_current_frames"): Allowance(
        _PYTHON, "tests/integration/test_private_names.py::test_the_stack_of_a_busy_thread_is_described"
    ),
    # Python 3.13 has public methods, which these two use.
    ("orchestra/aio/rpc/native/certificates.py", "_sslobj"): Allowance(
        _PYTHON,
        "tests/integration/test_private_names.py::test_the_authority_of_a_connection_is_the_end_of_its_verified_chain",
    ),
    ("orchestra/api/requests/tunnel.py", "_sslobj"): Allowance(
        _PYTHON, "tests/integration/api/test_outbound.py::test_each_bundle_is_checked_again"
    ),
    ("orchestra/base/large_json.py", "json.scanner"): Allowance(
        _PYTHON, "tests/unit/test_long_work.py::test_large_json_can_be_interrupted_and_is_the_same"
    ),
    ("orchestra/images/archives.py", "_proc_member"): Allowance(
        _PYTHON, "tests/unit/features/registry/test_archives.py::test_refusals"
    ),
    ("orchestra/images/distribution/unix_connector.py", "_create_connection"): _CONNECTOR,
    ("orchestra/images/distribution/unix_connector.py", "_factory"): _CONNECTOR,
    ("orchestra/aio/python_programs.py", "pip._vendor"): Allowance(
        "pip<28", "tests/integration/laptops/test_other_systems.py::test_images_and_backups_are_made"
    ),
    ("orchestra/aio/python_programs.py", "pip._vendor.packaging.markers.default_environment"): Allowance(
        "pip<28", "tests/integration/laptops/test_other_systems.py::test_images_and_backups_are_made"
    ),
    (
        "orchestra/features/ingress/control/certificates/dns01/lexicon_providers.py",
        "lexicon._private",
    ): Allowance(
        "dns-lexicon<4",
        "tests/integration/features/ingress/test_dns_providers.py::test_the_library_fits_our_table_and_writes_no_cache",
    ),
}

# These are public despite their underscore.
_PUBLIC = frozenset({"_asdict", "_field_defaults", "_fields", "_make", "_replace", "_exit"})
# These are private despite their names.
_UNDOCUMENTED_MODULES = ("json.scanner",)
# A program may set these for its own process, but no module may when it is imported.
_PROCESS_SETTINGS = frozenset(
    {"os.environ", "sys.argv", "sys.path", "sys.stderr", "sys.stdout", "sys.tracebacklimit"}
)
_MUTATORS = frozenset({"append", "clear", "extend", "insert", "pop", "remove", "setdefault", "update"})
# Adding to this list is its documented use.
_HOOKS = frozenset({"gc.callbacks"})
# These change PyYAML's own classes for everybody, unless they are called on a subclass.
_REGISTRARS = frozenset(
    {"add_constructor", "add_implicit_resolver", "add_multi_constructor", "add_representer"}
)
_IMPORT = re.compile(r"^(from [\w.]+ )?import \w", re.MULTILINE)


class Finding(NamedTuple):
    line: int
    # "patches" or "uses the private"
    verb: str
    name: str


def _is_private(name: str) -> bool:
    return name.startswith("_") and not name.endswith("__") and name not in _PUBLIC


def _foreign_imports(nodes: list[ast.AST]) -> Iterator[tuple[int, str, str, str]]:
    """Yields the line, the imported path, the name that the import binds, and the path of that name."""
    for node in nodes:
        if isinstance(node, ast.Import):
            for alias in node.names:
                top = alias.name.partition(".")[0]
                if not top.startswith("orchestra"):
                    yield node.lineno, alias.name, alias.asname or top, alias.name if alias.asname else top
        elif isinstance(node, ast.ImportFrom) and not node.level and not node.module.startswith("orchestra"):
            for alias in node.names:
                path = f"{node.module}.{alias.name}"
                yield node.lineno, path, alias.asname or alias.name, path


def _path_of(node: ast.AST, imported: dict[str, str]) -> str:
    """Returns the dotted path of an expression that starts at a foreign import, or else ""."""
    match node:
        case ast.Name(name):
            return imported.get(name, "")
        case ast.Attribute(owner, name):
            path = _path_of(owner, imported)
            return f"{path}.{name}" if path else ""
        case ast.Subscript(owner) | ast.Call(ast.Name("vars"), [owner]):
            return _path_of(owner, imported)
        case ast.Call(function, [ast.Constant(str(name))]):
            is_import = _path_of(function, imported) == "importlib.import_module"
            return name if is_import and not name.startswith("orchestra") else ""
    return ""


def _changed_by(node: ast.AST, imported: dict[str, str]) -> str:
    """Returns the path of the foreign object that a node changes, or else ""."""
    match node:
        case ast.Attribute(ctx=ast.Store() | ast.Del()) | ast.Subscript(ctx=ast.Store() | ast.Del()):
            return _path_of(node, imported)
        case ast.Call(ast.Name("setattr" | "delattr"), [owner, *_]):
            return _path_of(owner, imported)
        case ast.Call(ast.Attribute(owner, method)) if method in _MUTATORS:
            path = _path_of(owner, imported)
            # Without a dot it is a module's function, such as `os.remove`.
            if ("." in path or isinstance(owner, ast.Call)) and path not in _HOOKS:
                return path
        case ast.Call(ast.Attribute(owner, method)) if method in _REGISTRARS:
            return _path_of(owner, imported)
        case ast.Call(function) if _path_of(function, imported).startswith("unittest.mock."):
            return "with unittest.mock"
    return ""


def _run_at_import(node: ast.AST) -> Iterator[ast.AST]:
    for child in ast.iter_child_nodes(node):
        is_main = isinstance(child, ast.If) and ast.unparse(child.test) == "__name__ == '__main__'"
        if not is_main and not isinstance(child, ast.FunctionDef | ast.AsyncFunctionDef | ast.Lambda):
            yield child
            yield from _run_at_import(child)


def _defined_names(nodes: list[ast.AST]) -> set[str]:
    names = set()
    for node in nodes:
        match node:
            case ast.FunctionDef(name) | ast.AsyncFunctionDef(name) | ast.ClassDef(name):
                names.add(name)
            case ast.Name(name, ast.Store()) | ast.Attribute(ast.Name("self" | "cls"), name, ast.Store()):
                names.add(name)
    return names


def _inherited_private_names(
    node: ast.ClassDef, imported: dict[str, str], defined: set[str]
) -> Iterator[Finding]:
    """Finds the private methods of a foreign base class that a class overrides, and the attributes it reads."""
    bases = [path for base in node.bases if (path := _path_of(base, imported))]
    if not bases:
        return
    for member in node.body:
        is_method = isinstance(member, ast.FunctionDef | ast.AsyncFunctionDef)
        if (
            is_method
            and _is_private(member.name)
            and any(hasattr(pkgutil.resolve_name(base), member.name) for base in bases)
        ):
            yield Finding(member.lineno, "uses the private", member.name)
    # A base class of our own may define the attribute in another module.
    if len(bases) == len(node.bases):
        for part in ast.walk(node):
            if isinstance(part, ast.Attribute) and _is_private(part.attr) and part.attr not in defined:
                yield Finding(part.lineno, "uses the private", part.attr)


def _private_names(nodes: list[ast.AST], imported: dict[str, str]) -> Iterator[Finding]:
    defined = _defined_names(nodes)
    for node in nodes:
        match node:
            case ast.ClassDef():
                yield from _inherited_private_names(node, imported, defined)
            case ast.Attribute(ast.Name("self" | "cls") | ast.Call(ast.Name("super"))):
                pass
            case ast.Attribute(owner, name) | ast.Call(
                ast.Name("getattr" | "hasattr" | "setattr"), [owner, ast.Constant(str(name)), *_]
            ):
                if _is_private(name) and (name not in defined or _path_of(owner, imported)):
                    yield Finding(node.lineno, "uses the private", name)


def _embedded_programs(nodes: list[ast.AST]) -> Iterator[tuple[int, ast.Module]]:
    for node in nodes:
        if isinstance(node, ast.Constant) and isinstance(node.value, str) and _IMPORT.search(node.value):
            try:
                yield node.lineno, ast.parse(node.value)
            except SyntaxError:
                continue  # It is prose.


def _is_irrelevant(node: ast.AST) -> bool:
    """Whether no rule looks at a node. These are most nodes, and skipping them saves seconds."""
    return isinstance(node, ast.expr_context) or (
        isinstance(node, ast.Name) and isinstance(node.ctx, ast.Load)
    )


def findings_in(tree: ast.Module, *, is_program: bool = False) -> set[Finding]:
    """Returns the patches and private names in a module, or in a program that is never imported."""
    nodes = [node for node in ast.walk(tree) if not _is_irrelevant(node)]
    found = set()
    imported = {}
    for line, path, name, bound_path in _foreign_imports(nodes):
        imported[name] = bound_path
        parts = path.split(".")
        for count, part in enumerate(parts, 1):
            prefix = ".".join(parts[:count])
            if _is_private(part) or prefix in _UNDOCUMENTED_MODULES:
                found.add(Finding(line, "uses the private", prefix))
    for node in nodes:
        path = _changed_by(node, imported)
        if path and (path not in _PROCESS_SETTINGS or (not is_program and node in _run_at_import(tree))):
            found.add(Finding(node.lineno, "patches", path))
    found.update(_private_names(nodes, imported))
    for line, program in _embedded_programs(nodes):
        found.update(each._replace(line=line) for each in findings_in(program, is_program=True))
    return found


def main() -> int:
    problems = []
    unused = set(ALLOWED)
    for path in sorted(path for folder in CHECKED_FOLDERS for path in (ROOT / folder).rglob("*.py")):
        if "_pb2" in path.name:
            continue
        file = path.relative_to(ROOT).as_posix()
        for line, verb, name in sorted(findings_in(ast.parse(path.read_bytes()))):
            unused.discard((file, name))
            if (file, name) not in ALLOWED:
                problems.append(
                    f"{file}:{line}: {verb} {name}: use a public way, or see ALLOWED in {Path(__file__).name}"
                )
    problems += [f"{file} no longer uses {name}: remove it from ALLOWED" for file, name in sorted(unused)]
    for problem in problems:
        print(problem)
    return 1 if problems else 0


if __name__ == "__main__":
    sys.exit(main())
