"""Combines the files of a Compose project into one tree: override files, `include` and `extends`.

An included file is a project of its own, with its own directory and `.env`, whose resources are added to the
including file. `extends` merges a service over another one, of any file.
"""

import re
from collections.abc import Mapping, Sequence
from dataclasses import dataclass

from orchestra.features.compose.loading.context import LoadContext, suggestion
from orchestra.features.compose.loading.defaults import set_defaults
from orchestra.features.compose.loading.env_files import read_variables
from orchestra.features.compose.loading.interpolation import interpolate_tree, lookup_in
from orchestra.features.compose.loading.merging import apply_resets, merge, without_replaced_items
from orchestra.features.compose.loading.nodes import count_copy_against_limits, rewrite
from orchestra.features.compose.loading.schema import EXTENDS, INCLUDES
from orchestra.features.compose.loading.short_syntax import expand_short_syntax
from orchestra.features.compose.loading.value_types import Decoding, ValueType
from orchestra.features.compose.loading.yaml_documents import ComposeDocument, Resets, parse_documents
from orchestra.features.compose.project import KeyPath
from orchestra.objects.syntax.tree import Location, TreeNode

# The maximum depth of `include`, and of `extends`.
CHAIN_MAX = 32
# Copying the environment for an included project counts as one value for this many variables.
_VARIABLES_PER_VALUE = 10
# Each document counts as this many further values, because even an empty one takes time to process.
_VALUES_PER_DOCUMENT = 25
_INCLUDED_KEYS = ("services", "volumes", "networks", "secrets", "configs", "models")
_REMOTE_FILE = re.compile(r"[a-z][a-z+]+://|git@")
_REMOTE_PREFIXES = ("service:", "github.com/", "git@")


@dataclass(frozen=True, slots=True)
class ComposeFile:
    """A parsed file, before interpolation."""

    path: str
    documents: Sequence[ComposeDocument]


@dataclass(frozen=True, slots=True)
class _ServiceScope:
    """The services among which `extends` looks for a name."""

    file: str
    # The directory against which the `file` of an `extends` is resolved.
    directory: str
    # A service is replaced here once its `extends` has been applied.
    services: dict[str, TreeNode]
    # The keys of the file that have the tag `!reset` or `!override`.
    resets: Resets


def parse_file(context: LoadContext, path: str, named_at: Location, key_path: KeyPath = ()) -> ComposeFile:
    text = context.read_text(path, named_at, key_path)
    return ComposeFile(path, parse_documents(context, text, context.file_name(path)))


class Composer:
    """Combines the files of one project, which is the main project or an included one."""

    def __init__(
        self,
        context: LoadContext,
        directory: str,
        environment: Mapping[str, str],
        including_files: tuple[str, ...] = (),
    ) -> None:
        self._context = context
        self._directory = directory
        self._environment = environment
        self._lookup = lookup_in(context, environment)
        # The chain of files whose `include` has led to this project.
        self._including_files = including_files
        self._extended_files: dict[str, _ServiceScope] = {}
        # The variables that hold the content of secrets and configs, also those of included projects.
        self.content_variables: dict[str, str] = {}

    def compose(self, files: Sequence[ComposeFile]) -> TreeNode:
        """Returns the merged files in long syntax, with defaults and absolute paths."""
        context = self._context
        root = TreeNode({}, Location(context.file_name(files[0].path)))
        for file in files:
            for document in file.documents:
                tree = self._apply_includes(self._expand(document), document.resets, file.path)
                tree = self._apply_extends(tree, document.resets, file.path)
                root = self._merge_document(root, tree, document.resets)
        root = _resolve_paths(context, set_defaults(context, root, self._environment), self._directory)
        for kind in ("secrets", "configs"):
            for resource in root.member(kind).members.values():
                name = resource.member("environment").text
                if name is not None and name in self._environment:
                    self._add_content_variable(name, self._environment[name], resource.location)
        return root

    def _expand(self, document: ComposeDocument) -> TreeNode:
        """Returns a document's tree with its variables substituted, in long syntax."""
        self._context.count_against_limits(document.root.location, values=_VALUES_PER_DOCUMENT)
        tree = interpolate_tree(self._context, document.root, self._lookup)
        self._context.raise_errors()
        return without_replaced_items(self._context, expand_short_syntax(self._context, tree))

    def _merge_document(self, earlier: TreeNode, tree: TreeNode, resets: Resets) -> TreeNode:
        if not earlier.members:
            return without_replaced_items(self._context, tree)
        # Each document takes time in proportion to everything before it.
        count_copy_against_limits(self._context, earlier, tree.location)
        return without_replaced_items(self._context, merge(apply_resets(earlier, resets), tree))

    def _check(self, value_type: ValueType, node: TreeNode, path: KeyPath) -> None:
        Decoding(self._context).convert(value_type, node, path)
        self._context.raise_errors()

    def _local_path(self, name: TreeNode, directory: str, path: KeyPath) -> str:
        text = name.text or ""
        if _REMOTE_FILE.match(text):
            self._context.fail(name.location, "remote files are not supported: download the file first", path)
        return self._context.paths.absolute(text, directory)

    def _add_content_variable(self, name: str, value: str, location: Location) -> None:
        if self.content_variables.setdefault(name, value) != value:
            message = f"included projects give different values to {name}, which a secret or a config reads"
            self._context.error(location, message)

    def _apply_includes(self, tree: TreeNode, resets: Resets, file: str) -> TreeNode:
        includes = tree.member("include")
        tree = tree.without("include")
        if includes.value is None:
            return tree
        self._check(INCLUDES, includes, ("include",))
        for index, include in enumerate(includes.items):
            included = self._load_included(include, file, ("include", index))
            resources = {key: included.members[key] for key in _INCLUDED_KEYS if key in included.members}
            # The including file may override what it includes.
            tree = merge(apply_resets(tree.derive(resources), resets), tree)
            self._context.count_against_limits(
                include.location, values=sum(len(each.members) for each in tree.members.values())
            )
        return tree

    def _load_included(self, include: TreeNode, including_file: str, path: KeyPath) -> TreeNode:
        context = self._context
        paths = [self._local_path(name, self._directory, path) for name in include.member("path").items]
        if not paths:
            context.fail(include.location, "names no file", path)
        chain = (*self._including_files, including_file)
        if paths[0] in chain:
            names = " includes ".join(map(context.file_name, (*chain, paths[0])))
            context.fail(include.location, f"the files include each other: {names}", path)
        if len(chain) > CHAIN_MAX:
            context.fail(include.location, f"includes are nested more than {CHAIN_MAX} levels deep", path)

        directory = context.paths.parent(paths[0])
        if include.member("project_directory").text:
            directory = self._local_path(include.member("project_directory"), self._directory, path)
        env_files = [
            self._local_path(name, self._directory, path) for name in include.member("env_file").items
        ]
        default_env_file = context.paths.join(directory, ".env")
        if not env_files and context.reader.is_file(default_env_file):
            env_files = [default_env_file]
        context.count_against_limits(include.location, values=len(self._environment) // _VARIABLES_PER_VALUE)
        environment = read_variables(context, env_files, self._environment, include.location)

        composer = Composer(context, directory, environment, chain)
        included = composer.compose([parse_file(context, each, include.location, path) for each in paths])
        for name, value in composer.content_variables.items():
            self._add_content_variable(name, value, include.location)
        return included

    def _apply_extends(self, tree: TreeNode, resets: Resets, file: str) -> TreeNode:
        services = tree.member("services")
        if not services.is_mapping:
            return tree
        scope = _ServiceScope(file, self._directory, dict(services.members), resets)
        extended = {name: self._extend(scope, name, ()) for name in services.members}
        return tree.with_members({"services": services.derive(extended)})

    def _extend(self, scope: _ServiceScope, name: str, chain: tuple[tuple[str, str], ...]) -> TreeNode:
        """Returns a service merged over the service that it extends.

        `chain` has the file and the name of each service whose `extends` has led to this service.
        """
        context = self._context
        service = scope.services[name]
        extends = service.members.get("extends")
        if extends is None:
            return service
        path = ("services", name, "extends")
        self._check(EXTENDS, extends, path)
        if (scope.file, name) in chain:
            names = " extends ".join([*(each for _, each in chain), name])
            context.fail(extends.location, f"the services extend each other: {names}", path)
        if len(chain) >= CHAIN_MAX:
            context.fail(extends.location, f"more than {CHAIN_MAX} services extend each other in a row", path)

        base_scope = scope
        if "file" in extends.members:
            base_file = self._local_path(extends.member("file"), scope.directory, path)
            base_scope = self._extended_file(base_file, extends.location, path)
        base_name = extends.member("service").text or ""
        if base_name not in base_scope.services:
            message = f'{context.file_name(base_scope.file)} has no service "{base_name}"'
            context.fail(extends.location, message + suggestion(base_name, base_scope.services), path)
        base = self._extend(base_scope, base_name, (*chain, (scope.file, name)))
        count_copy_against_limits(context, base, extends.location)

        service_resets = scope.resets.get("services")
        resets = service_resets.get(name, False) if isinstance(service_resets, dict) else False
        merged = merge(apply_resets(base, resets), service.without("extends"), ("services", name))
        scope.services[name] = TreeNode(merged.value, service.location)
        return scope.services[name]

    def _extended_file(self, file: str, named_at: Location, path: KeyPath) -> _ServiceScope:
        """Loads the services of a file that `extends` names. The rest of that file is ignored."""
        if file not in self._extended_files:
            context = self._context
            root = TreeNode({}, named_at)
            resets: Resets = {}
            for document in parse_file(context, file, named_at, path).documents:
                resets = document.resets
                root = self._merge_document(root, self._expand(document), resets)
            directory = context.paths.parent(file)
            services = _resolve_paths(context, root, directory).member("services").members
            self._extended_files[file] = _ServiceScope(file, directory, dict(services), resets)
        return self._extended_files[file]


def _resolve_paths(context: LoadContext, root: TreeNode, directory: str) -> TreeNode:
    """Returns a tree in which the paths of this machine are absolute.

    They are relative to the project's directory for the main file and its overrides, and to a file's own
    directory if it is included or extended.
    """

    def host_path(node: TreeNode, path: KeyPath) -> TreeNode:
        if node.text is None:
            return node
        context.count_against_limits(node.location, characters=len(directory))
        resolved = context.paths.on_host(node.text, directory)
        if resolved != node.text:
            context.relative_paths[resolved] = node.text
        return node.derive(resolved)

    def build_context(node: TreeNode, path: KeyPath) -> TreeNode:
        text = node.text or ""
        return node if "://" in text or text.startswith(_REMOTE_PREFIXES) else host_path(node, path)

    def watched_path(node: TreeNode, path: KeyPath) -> TreeNode:
        return host_path(node, path) if node.text else node

    def mount(node: TreeNode, path: KeyPath) -> TreeNode:
        if node.member("type").text != "bind" or "source" not in node.members:
            return node
        return node.with_members({"source": host_path(node.member("source"), path)})

    def volume(node: TreeNode, path: KeyPath) -> TreeNode:
        """Resolves the directory of a named volume that is really a bind mount."""
        options = node.member("driver_opts")
        is_bind = node.member("driver").text == "local" and options.member("o").text == "bind"
        if not is_bind or "device" not in options.members:
            return node
        device = host_path(options.member("device"), path)
        return node.with_members({"driver_opts": options.with_members({"device": device})})

    resolvers = {
        "services.*.build.context": build_context,
        "services.*.build.additional_contexts.*": build_context,
        "services.*.build.ssh.*": host_path,
        "services.*.develop.watch.[].path": watched_path,
        "services.*.env_file.[].path": host_path,
        "services.*.label_file.[]": host_path,
        "services.*.volumes.[]": mount,
        "configs.*.file": host_path,
        "secrets.*.file": host_path,
        "volumes.*": volume,
    }
    for pattern, resolve in resolvers.items():
        root = rewrite(context, root, pattern, resolve)
    return root
