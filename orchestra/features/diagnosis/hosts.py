"""The check of `orchestra doctor` on the versions of Orchestra."""

from collections import defaultdict
from collections.abc import Iterator, Mapping, Sequence

from orchestra.base.versions import orchestra_version_of
from orchestra.objects.findings.finding import Finding, abbreviate_names
from orchestra.pb import core


def version_findings(
    cli_version: str, masters: Mapping[str, str], nodes: Sequence[core.Node]
) -> Iterator[Finding]:
    """Yields a finding if the masters, the nodes and this command do not all have the same version.

    `masters` maps the name of each master to its version.
    """
    by_version = defaultdict(list)
    for name, version in masters.items():
        by_version[version].append(f"master {name}")
    for node in nodes:
        # `kubeletVersion` has the Kubernetes version, followed by Orchestra's own.
        if version := orchestra_version_of(node.status.nodeInfo.kubeletVersion):
            by_version[version].append(f"node {node.metadata.name}")
    if len(by_version) > 1:
        listed = "; ".join(
            f"{version} on {abbreviate_names(names)}" for version, names in sorted(by_version.items())
        )
        yield Finding(
            f"versions differ: {listed}", "finish the upgrade: `orchestra fleet upgrade`", is_fatal=False
        )
    elif by_version and cli_version not in by_version:
        problem = f"this command has version {cli_version}, and the cluster has {next(iter(by_version))}"
        yield Finding(problem, "upgrade the older one", is_fatal=False)
