"""Keeps a relative bind mount from the data of a project in another folder. `folders.py` has the terms."""

from collections.abc import Sequence

from orchestra.features.compose.conversion.context import Context
from orchestra.features.compose.conversion.data.folders import Use, is_listed, rival_of
from orchestra.features.compose.conversion.data.recorded import recorded_data
from orchestra.features.compose.conversion.locations import DataLocation, Locations
from orchestra.features.compose.project import KeyPath
from orchestra.objects.problems.missing_data import start_empty_advice


def check_ownership(
    context: Context, locations: Locations, stored: DataLocation, uses: Sequence[Use], path: KeyPath
) -> None:
    """Reports an error unless the data in a claim or on another machine is that of the present project.

    uses: how the project mounts the location's source.
    """
    known = locations.folders_of(stored)
    # `/mnt/a` and `~/a` mean the same in every folder.
    if not stored.source.startswith(".") or context.target.reuses_data or is_listed(locations.folder, known):
        return
    rival = rival_of(context, known)
    if rival:
        _refuse(context, stored, f"the project in {rival}", path)
    elif not any(use.resembles(each.use) for use in uses for each in locations.beside(stored)):
        owner = f"a project of the same name, whose service {stored.service} mounts it at {stored.target}"
        _refuse(context, stored, owner, path)


def stays_in_other_folder(
    context: Context,
    locations: Locations,
    stored: DataLocation,
    use: Use,
    path: KeyPath,
    *,
    is_writable: bool,
) -> bool:
    """Whether a source that is empty in the present folder keeps its stored path, on this same machine.

    As in Docker, each folder has its own `./data`, unless the user has said otherwise. It is an error if the
    empty folder might take the place of data that the service is expected to keep.
    """
    known = locations.folders_of(stored)
    if context.target.reuses_data or is_listed(locations.folder, known):
        return True
    is_deployed = use.service == stored.service and context.deployed_container(use.service) is not None
    # An earlier release gave the stored path to every folder, so the present one may have used it all along.
    may_be_own = not known and use.resembles(stored.use)
    has_data = use.resembles(stored.use) and recorded_data(context, stored.path, use.target) is not None
    if is_writable and (is_deployed or may_be_own):
        _refuse(context, stored, "the project in another folder", path)
    elif is_writable and has_data:
        advice = start_empty_advice(context.namespace, stored.path)
        _refuse(context, stored, "the project in another folder", path, f". {advice}")
    return False


def _refuse(context: Context, stored: DataLocation, owner: str, path: KeyPath, more: str = "") -> None:
    if context.target.files is None:
        advice = "Give this project another name. If it is the same one, deploy it once with that mount"
    else:
        advice = (
            "Give this project a name of its own, with -p or `name:`. If it is the same project, "
            "`orchestra compose up --reuse-data` gives it that data"
        )
    context.error(
        path, f"{stored.source} is already {stored.place}, with the data of {owner}. {advice}{more}"
    )
