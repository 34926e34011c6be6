"""Keeps a restore from guessing between the data of a recreated volume and that of its predecessor.

Sizes cannot tell, because a fresh database may be as large as the old one.
"""

import os
import shlex
from collections.abc import Iterable

from orchestra.base.errors import OrchestraError
from orchestra.features.backups.control.ledger.problems import time_text
from orchestra.features.backups.control.recovery.catalog import Catalog
from orchestra.features.backups.control.recovery.names import VOLUME, Subject
from orchestra.features.backups.control.recovery.selection import Found
from orchestra.features.backups.control.restoring.history import Version, name_of
from orchestra.features.backups.control.restoring.volumes import stored_objects
from orchestra.objects.kinds import PERSISTENT_VOLUME
from orchestra.objects.volumes import RESTORED_FROM
from orchestra.pb.recovery_v1_pb2 import Selection


async def _predecessor(catalog: Catalog, version: Version) -> Version | None:
    """Like `History.before_recreation`, but None if the volume had been restored by then."""
    earlier = catalog.histories[name_of(version.saved)].before_recreation(version)
    if earlier is None or version.saved.type != "volume":
        return earlier
    # The cluster's volume may have been deleted or restored since.
    stored = await stored_objects(await catalog.open(version.backup), with_secrets=False)
    volume = stored.get(PERSISTENT_VOLUME, "", version.saved.volume)
    return None if volume is not None and RESTORED_FROM in volume.metadata.annotations else earlier


async def mention(catalog: Catalog, selection: Selection, version: Version) -> None:
    """Warns in a restore without names, which replaces only lost data."""
    if selection.at:
        return
    if earlier := await _predecessor(catalog, version):
        name = name_of(version.saved)
        catalog.restore.reporter.warn(
            f"Warning: {catalog.histories[name].title} was created again, and started afresh. For its data "
            f"from before, run:\n  orchestra backup restore {Subject(VOLUME, *name)} "
            f"--at={time_text(earlier.backup.taken)}"
        )


def _with_data_of_dump(catalog: Catalog, found: Found, version: Version) -> list[Version]:
    """Returns for a dump what its workload's volumes and folders had at that time."""
    if version.saved.type != "dump":
        return [version]
    dump = name_of(version.saved)
    owners = (
        contents.sources
        for subject, contents in (*found.saved.items(), *found.matches.items())
        if subject in contents.workloads and dump in contents.sources
    )
    names = next(owners, {}).keys() & catalog.histories.keys()
    return list(
        filter(None, (catalog.histories[name].choose(version.backup.taken) for name in sorted(names)))
    )


async def require_choice(
    catalog: Catalog, selection: Selection, found: Found, versions: Iterable[Version], *flags: str
) -> None:
    """Raises OrchestraError if a restore by name needs --at. `flags` are for the commands that it offers."""
    if selection.at:
        return
    versions = list(versions)
    before = {}
    for version in {each: None for chosen in versions for each in _with_data_of_dump(catalog, found, chosen)}:
        if earlier := await _predecessor(catalog, version):
            before[name_of(version.saved)] = earlier.backup.taken
    if not before:
        return
    words = ["orchestra", "backup", "restore", selection.name]
    words += [os.fsdecode(selection.path)] if selection.path else []
    words += ["-n", selection.namespace] if selection.namespace else []
    command = shlex.join([*words, *flags, *catalog.restore.request.repeated_flags])
    accepts = " ".join(f"--accept {each.namespace}/{each.claim}" for each in before)
    raise OrchestraError(
        f"{', '.join(found.titles[each] for each in before)} started afresh, and backups still have the data "
        f"from before. For that data, run:\n  {command} --at={time_text(min(before.values()))}\n"
        f"For the new data, run:\n  {command} --at={time_text(max(each.backup.taken for each in versions))}\n"
        f"To choose the new data from now on, run:\n  orchestra backup now {accepts}"
    )
