"""Makes the relative paths in a Compose file absolute.

They are relative to the project's directory for the main file and its overrides, and to a file's own
directory if it is included or extended.
"""

from orchestra.features.compose.loading.context import LoadContext
from orchestra.features.compose.loading.nodes import rewrite
from orchestra.features.compose.project import KeyPath
from orchestra.objects.syntax.tree import TreeNode

_REMOTE_PREFIXES = ("service:", "github.com/", "git@")


def resolve_paths(context: LoadContext, root: TreeNode, directory: str) -> TreeNode:
    """Returns a tree in which the paths of this machine are absolute."""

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
