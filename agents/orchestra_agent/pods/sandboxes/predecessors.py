"""Moves the files and logs of a finished pod's containers to the pod that continues it."""

import asyncio
import shutil
from collections.abc import Callable
from pathlib import Path

from orchestra.objects.pods.lifecycle.succession import predecessors_in
from orchestra.pb import core
from orchestra_agent.volumes.directory import PodDirectory, numbered_logs


async def take_over(
    pod: core.Pod, directory: PodDirectory, finished_pod: Callable[[str], core.Pod | None]
) -> None:
    """Takes the files of one of the pod's predecessors, unless it has files already. Raises: OSError."""
    found = filter(None, (finished_pod(each.uid) for each in predecessors_in(pod.metadata.annotations)))
    candidates = [each for each in found if each.metadata.namespace == pod.metadata.namespace]
    if candidates:
        await asyncio.to_thread(_take_first, candidates, directory)


def _take_first(candidates: list[core.Pod], directory: PodDirectory) -> None:
    if any(directory.scratch.glob("*")):
        return
    for candidate in candidates:
        source = PodDirectory.of(directory.data_dir, candidate)
        try:
            # This is atomic, so only one replica gets the files.
            source.scratch.rename(directory.scratch)
        except FileNotFoundError:
            continue
        for kept in directory.scratch.glob("*.kept"):
            _append_logs(source.logs / kept.stem, directory.inherited_logs(kept.stem))
        return


def _append_logs(source: Path, target: Path) -> None:
    """Moves the logs of a folder, with their rotated parts, behind those of another one."""
    target.mkdir(exist_ok=True)
    first_number = max((int(each.stem) + 1 for each in numbered_logs(target)), default=0)
    for number, log in enumerate(numbered_logs(source), first_number):
        for part in list(source.glob(f"{log.name}*")):
            shutil.move(part, target / f"{number}.log{part.name.removeprefix(log.name)}")
