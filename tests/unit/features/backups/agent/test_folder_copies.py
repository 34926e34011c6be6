"""What an agent checks before it stops the pods of a folder for a restore."""

from types import SimpleNamespace

import pytest

from orchestra.base.errors import OrchestraError
from orchestra.pb.copies_v1_pb2 import HostFolder
from orchestra_agent.features.backups.folder_copies import _Folder
from orchestra_agent.features.backups.unfinished_restores import recorded
from orchestra_agent.settings import AgentSettings
from orchestra_agent.volumes.persistent_volumes.folder_names import work_folder_of


@pytest.mark.parametrize("interrupted", ["photos", "database"])
async def test_the_room_that_an_interrupted_restore_has_taken_does_not_stop_its_repeat(interrupted, tmp_path):
    settings = AgentSettings("n1", [], tmp_path / "agent")
    settings.data_dir.mkdir()
    # The master sends the sum for all folders on the disk.
    saved = HostFolder(namespace="shop", path=str(tmp_path / "database"), size=1 << 60, is_approved=True)
    folder = _Folder(saved, SimpleNamespace(settings=settings), only_reads=False)
    work = work_folder_of(tmp_path / interrupted)
    async with recorded(settings.data_dir, work):
        work.mkdir()
    folder._check_room()

    work.rmdir()
    with pytest.raises(OrchestraError, match="its disk can spare"):
        folder._check_room()
