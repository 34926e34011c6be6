"""Finds masters, nodes and commands whose versions differ."""

from collections import defaultdict
from collections.abc import Iterator, Mapping, Sequence

from orchestra.base.versions import release_in
from orchestra.objects.findings.finding import Finding, some
from orchestra.pb import core


def version_findings(own: str, masters: Mapping[str, str], nodes: Sequence[core.Node]) -> Iterator[Finding]:
    """Yields a finding if the masters, the nodes and this command do not all have the same version.

    `own` is this command's version, and `masters` maps each master's name to its version.
    """
    users = defaultdict(list)
    for name, version in masters.items():
        users[version].append(f"master {name}")
    for node in nodes:
        if version := release_in(node.status.nodeInfo.kubeletVersion):
            users[version].append(f"node {node.metadata.name}")
    if len(users) > 1:
        listed = "; ".join(f"{version} on {some(names)}" for version, names in sorted(users.items()))
        yield Finding(f"versions differ: {listed}", "finish the upgrade: `orchestra fleet upgrade`", False)
    elif users and own not in users:
        problem = f"this command has version {own}, and the cluster has {next(iter(users))}"
        yield Finding(problem, "upgrade the older one", False)
