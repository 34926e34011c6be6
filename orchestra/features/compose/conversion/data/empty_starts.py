"""Keeps an update from giving a service an empty place at a path where it has had data.

A claim counts as having data once it has a volume, since no object says what is in that.
"""

import stat
from collections.abc import Iterator, Sequence

from orchestra.features.compose.conversion.claims import Claims
from orchestra.features.compose.conversion.context import Context
from orchestra.features.compose.conversion.data.recorded import recorded_data
from orchestra.features.compose.conversion.groups import Group
from orchestra.features.compose.conversion.locations import DataLocation, Locations
from orchestra.features.compose.conversion.result import Level
from orchestra.objects import kinds
from orchestra.objects.volumes.folder_records import NAMES_MAX, PLACEHOLDER, RECORDS, read_records
from orchestra.objects.workloads.replica_claims import IDENTITY, anonymous_volume_of
from orchestra.pb import core


def check_empty_starts(
    context: Context, groups: Sequence[Group], claims: Claims, locations: Locations
) -> None:
    """Reports each such path: as an error, or as a warning if the user has chosen to start empty."""
    if any(note.level is Level.ERROR for note in context.notes):
        return
    places = _Places(context, claims, locations)
    for group in groups:
        sources = {each.name: each.volumeSource for each in group.template.spec.volumes}
        for member in group.members:
            for mount in member.container.volumeMounts:
                new = sources.get(mount.name)
                if new is None or mount.readOnly:
                    continue
                old = next(places.former_data(member.name, mount.mountPath, new), "")
                empty = places.name_if_empty(member.name, new) if old else ""
                if empty:
                    context.leaves_data = True
                    report = context.warn if context.target.starts_empty else context.error
                    report(
                        member.path("volumes"),
                        f"{mount.mountPath} has its data in {old}, and would start empty in {empty}. "
                        + _advice(context, f"{member.name}:{mount.mountPath}", new),
                    )


def _advice(context: Context, path: str, new: core.VolumeSource) -> str:
    if context.target.starts_empty:
        return "That data is kept, but not moved"
    if new.HasField("hostPath"):
        carry = f"stop the service, and run `orchestra compose cp {path}/. {new.hostPath.path}`"
    else:
        carry = (
            f"stop the service, run `orchestra compose cp {path}/. FOLDER` and `orchestra compose up "
            f"--no-start --start-empty`, and then `orchestra compose cp FOLDER/. {path}`"
        )
    choice = (
        "confirm it below"
        if context.target.files is None
        else "run `orchestra compose up --start-empty` once"
    )
    return f"To carry the data over, {carry}. To go on without it, {choice}"


class _Places:
    def __init__(self, context: Context, claims: Claims, locations: Locations) -> None:
        self._context = context
        self._claims = claims
        self._locations = locations
        self._records = list(read_records(context.existing(kinds.CONFIG_MAP, RECORDS)))

    def former_data(self, service: str, target: str, new: core.VolumeSource) -> Iterator[str]:
        """Yields the places other than `new` in which a service has data for a path."""
        context = self._context
        deployed = context.deployed_container(service)
        if deployed is None:
            yield from self._data_before_down(service, target, new)
            return
        old = context.deployed_volume(service, target)
        if old is None or any(it.readOnly for it in deployed[0].volumeMounts if it.mountPath == target):
            return
        if old.persistentVolumeClaim.claimName not in ("", new.persistentVolumeClaim.claimName):
            yield from self._claim_data(old.persistentVolumeClaim.claimName)
        elif old.hostPath.path not in ("", new.hostPath.path):
            path = old.hostPath.path
            records = [each for each in self._records if each.path == path and not each.former_node]
            yield from (f"{path} on the node {each.node}" for each in records if each.file_count)
            # A node reports new files only after a while.
            if self._is_here(self._locations.stored, service, path) and self._has_files(path):
                yield path

    def _data_before_down(self, service: str, target: str, new: core.VolumeSource) -> Iterator[str]:
        """Only bind mounts leave a record of their service and path."""
        for each in self._locations.stored:
            if (each.service, each.target) != (service, target) or each.is_former:
                continue
            if each.claim_folder:
                name = self._claims.stored[f"folder:{each.claim_folder}"].metadata.name
                if name != new.persistentVolumeClaim.claimName:
                    yield from self._claim_data(name)
            elif each.path != new.hostPath.path:
                record = recorded_data(self._context, each.path, target)
                if record is not None:
                    yield f"{record.path} on the node {record.node}"

    def _claim_data(self, name: str) -> Iterator[str]:
        claim = self._context.existing(kinds.PERSISTENT_VOLUME_CLAIM, name)
        if claim is None or not claim.spec.volumeName or claim.metadata.HasField("deletionTimestamp"):
            return
        # --renew-anon-volumes has detached such a claim.
        if anonymous_volume_of(claim) or not claim.metadata.annotations.get(IDENTITY, "").startswith(
            "anonymous:"
        ):
            yield f"the claim {name}"

    def name_if_empty(self, service: str, new: core.VolumeSource) -> str:
        """Returns "" for a place that has data, or that may have some because it is on another machine."""
        context = self._context
        if path := new.hostPath.path:
            pinned = [each.location for each in self._locations.pins]
            is_empty = self._is_here(pinned, service, path) and self._has_files(path) is False
            return path if is_empty else ""
        claim = self._claims.added.get(new.persistentVolumeClaim.claimName)
        if claim is None or claim.spec.volumeName:
            return ""
        name = claim.metadata.name
        stored = context.existing(kinds.PERSISTENT_VOLUME_CLAIM, name)
        is_filled = name in context.local_folders or context.target.imported_volumes
        return "" if is_filled or (stored is not None and stored.spec.volumeName) else f"the claim {name}"

    def _is_here(self, locations: Sequence[DataLocation], service: str, path: str) -> bool:
        nodes = {node for it in locations if (it.service, it.path) == (service, path) for node in it.nodes}
        return not nodes.isdisjoint(self._context.target.local_nodes)

    def _has_files(self, path: str) -> bool | None:
        """Returns None if this user may not look, and for a socket, a device or an empty file."""
        files = self._context.target.files
        assert files is not None
        try:
            path = files.real_path(path)
            info = files.stat(path)
            if not stat.S_ISDIR(info.mode):
                return True if info.size else None
            return not all(map(PLACEHOLDER.fullmatch, files.list_folder(path, NAMES_MAX)))
        except FileNotFoundError:
            return False
        except OSError:
            return None
