"""Implements `orchestra compose files`, which fetches the files from which a project was last deployed."""

import os
from collections.abc import Iterable
from functools import partial
from pathlib import Path, PurePosixPath

from orchestra.base.errors import OrchestraError
from orchestra.base.system.portability import file_name_for
from orchestra.cli.printing.tabs import printable
from orchestra.cli.session import Session
from orchestra.features.compose.commands.projects import find_project
from orchestra.features.compose.project_files import FILES_LABEL, files_in
from orchestra.objects.kinds import SECRET
from orchestra.pb.copies_v1_pb2 import SmallFile


def local_path(folder: Path, saved: str) -> Path:
    """Returns a path in `folder`. A file from outside of the project's folder goes into `outside`."""
    path = PurePosixPath(saved)
    names = [file_name_for(each) for each in path.parts if each.strip("/.")]
    is_outside = path.is_absolute() or ".." in path.parts or not names or ":" in path.parts[0]
    return folder.joinpath("outside", *names) if is_outside else folder.joinpath(*names)


async def run_files(session: Session) -> int:
    folder = Path(session.single_argument("FOLDER"))
    deployed, _ = await find_project(session)
    selector = f"{deployed.selector},{FILES_LABEL}"
    secrets = (await session.client.list(SECRET, deployed.namespace, labels=selector)).items
    if not secrets:
        raise OrchestraError(f"the cluster has no files of the project {deployed.name}: each `up` saves them")
    _write(session, folder, files_in(secrets[0]))
    return 0


def _write(session: Session, folder: Path, files: Iterable[SmallFile]) -> None:
    try:
        # Any user who may deploy the project chooses the names, so they must not land among other files.
        folder.mkdir(mode=0o700, parents=True, exist_ok=True)
        if any(folder.iterdir()):
            raise OrchestraError(f"{folder} is not empty: name a new folder")
        for file in files:
            path = local_path(folder, file.path)
            path.parent.mkdir(parents=True, exist_ok=True)
            with open(path, "xb", opener=partial(os.open, mode=file.mode)) as opened:
                opened.write(file.content)
            session.print_line(printable(str(path)))
    except OSError as error:
        raise OrchestraError(printable(f"{error.filename}: {error.strerror}")) from None
