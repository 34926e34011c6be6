"""Decides which kinds of nodes `orchestra push` builds an image for, and warns of nodes that cannot run
it.
"""

from collections import defaultdict
from collections.abc import Awaitable, Callable, Iterable, Sequence
from typing import Final, NamedTuple

from orchestra.base.system.portability import cpu_architecture
from orchestra.images.oci import labels
from orchestra.images.oci.documents import member, string_map
from orchestra.images.oci.errors import FormatError
from orchestra.images.oci.platforms import Platform, platform_of
from orchestra.images.oci.targets import ARM_ON_64_BITS, NodeTarget, version_numbers
from orchestra.images.trees import BuildError, ImageTree

# The most kinds of nodes that one push builds images for.
TARGETS_MAX: Final = 16
_LISTED_NAMES_MAX: Final = 5


class TargetNode(NamedTuple):
    """A node of the cluster, with the properties that decide which images it can run."""

    name: str
    target: NodeTarget
    # Without Linux namespaces, a node runs only images that have no base image.
    has_namespaces: bool = True


class TargetCluster(NamedTuple):
    """The nodes to build for."""

    nodes: Sequence[TargetNode] = ()
    # A clause for messages that explains why `nodes` is empty.
    why_none: str = "the cluster has no nodes yet"


# Fetches the nodes from the API server. A build calls it only if its result depends on the nodes.
FindCluster = Callable[[], Awaitable[TargetCluster]]


async def no_cluster() -> TargetCluster:
    """A FindCluster that returns a cluster without nodes."""
    return TargetCluster()


def names_of(nodes: Iterable[TargetNode]) -> str:
    """Returns the first few names of nodes, for a sentence."""
    names = sorted(each.name for each in nodes)
    more = len(names) - _LISTED_NAMES_MAX
    listed = ", ".join(names[:_LISTED_NAMES_MAX])
    return f"{listed} and {more} more" if more > 0 else listed


def build_platform_for(platform: Platform) -> Platform:
    """Returns the platform to build for, given a node's. Hardly any base image or wheel exists for arm/v8."""
    return platform._replace(variant="v7") if platform == ARM_ON_64_BITS else platform


def platforms_for(nodes: Sequence[TargetNode], given: Sequence[Platform]) -> list[Platform]:
    """Returns the platforms that the user has named, or else the nodes', or else this machine's."""
    return (
        list(given)
        or sorted({build_platform_for(each.target.platform) for each in nodes})
        or [platform_of(cpu_architecture())]
    )


def targets_for(
    nodes: Sequence[TargetNode], platforms: Sequence[Platform], python: str = ""
) -> list[NodeTarget]:
    """Returns the kinds of nodes on these platforms, each with the oldest C library among its nodes.

    `python` overrides the nodes' own versions.

    Raises: BuildError.
    """
    # The C library versions of the nodes, by (platform, Python version, name of the C library).
    libcs = defaultdict(list)
    for platform in platforms:
        found = [each.target for each in nodes if build_platform_for(each.target.platform) == platform]
        for each in found or [NodeTarget(platform)]:
            libcs[platform, python or each.python, each.libc_name].append(each.libc)
    if len(libcs) > TARGETS_MAX:
        raise BuildError(
            f"the cluster has {len(libcs)} kinds of nodes, and the limit is {TARGETS_MAX}: "
            "choose some with --platform or --python"
        )
    targets = [
        NodeTarget(platform, python_version, min(versions, key=version_numbers))
        for (platform, python_version, _), versions in libcs.items()
    ]
    return sorted(targets, key=lambda each: (each.platform, version_numbers(each.python), each.libc))


async def warnings_of(
    image: ImageTree, nodes: Sequence[TargetNode], undeclared_needs: NodeTarget | None = None
) -> list[str]:
    """Returns a warning for each kind of node that cannot run an image.

    `undeclared_needs` is a Python version or C library that the image needs, but that its index does not
    record. Nodes that lack it get a warning too, although they would try to start the image.

    Raises: OrchestraError, OSError.
    """
    kinds = defaultdict(list)
    nodes_by_reason: dict[str, list[TargetNode]] = defaultdict(list)
    for node in nodes:
        kinds[node.target, node.has_namespaces].append(node)
    for alike in kinds.values():
        if reason := await _incompatibility(image, alike[0], undeclared_needs):
            nodes_by_reason[reason] += alike
    descriptions = [f"{names_of(some)} ({reason})" for reason, some in nodes_by_reason.items()]
    if descriptions and sum(map(len, nodes_by_reason.values())) == len(nodes):
        return [f"warning: no node of the cluster can run this image: {'; '.join(descriptions)}"]
    return [
        f"warning: {each} cannot run this image: keep its pods away with a nodeSelector"
        for each in descriptions
    ]


async def _incompatibility(image: ImageTree, node: TargetNode, undeclared_needs: NodeTarget | None) -> str:
    """Returns "" if a node can run an image. Otherwise returns the node's properties that prevent it."""
    target = node.target
    try:
        chosen = image.image_for_node(target)
    except FormatError:
        # If the images need a certain C library or Python version, report the node's versions too.
        needs_libc_or_python = any(
            {labels.LIBC, labels.PYTHON} & set(each.descriptor.annotations) for each in image.images
        )
        return str(target if needs_libc_or_python else target.platform)
    if undeclared_needs and not target.satisfies(
        undeclared_needs._replace(platform=chosen.descriptor.platform or target.platform)
    ):
        return str(target)
    try:
        config = await chosen.config()
    except FormatError:
        # The registry also stores artifacts that are not container images, and are not meant to run.
        return ""
    architecture = platform_of(member(config, "architecture", str)).architecture
    runnable_architectures = [each.architecture for each in target.kernel.compatible_platforms()]
    if architecture not in ("", "unknown", *runnable_architectures):
        return str(target.platform)
    has_base = string_map(member(config, "config", dict), "Labels").get(labels.BASE) != labels.NODE
    if has_base and not node.has_namespaces:
        return "no namespaces, which an image with a base needs"
    return ""
