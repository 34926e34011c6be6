"""Lets killed pods die that `orchestra chaos` or a volume copy has frozen: cgroup v1 would hold them."""

from pathlib import Path

from orchestra_agent.runtime.launcher import SpawnerFiles
from orchestra_agent.runtime.spawner.linux import process_tags
from orchestra_agent.volumes import freezer


def thaw_cgroups(data_dir: Path) -> None:
    """Thaws the cgroups of a node and of its containers. Blocks."""
    files = SpawnerFiles(data_dir)
    if files.tag.exists():
        for file in filter(None, map(freezer.freezer_file_of, process_tags.leftovers(files.node_tag()))):
            of_container = Path(file)
            freezer.thaw([file, str(of_container.parents[2] / of_container.name)])
