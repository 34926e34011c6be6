"""The last step of `orchestra backup restore --output`."""

import pytest

from orchestra.base.errors import OrchestraError
from orchestra.features.backups.commands.recovery import rename_exclusively


@pytest.mark.parametrize("create", ["touch", "mkdir"])
def test_a_target_that_has_appeared_during_the_download_stays(tmp_path, create):
    draft, taken = tmp_path / "draft", tmp_path / "taken"
    for each in (draft, taken):
        getattr(each, create)()
    inodes = [each.stat().st_ino for each in (draft, taken)]
    with pytest.raises(OrchestraError, match="exists by now"):
        rename_exclusively(draft, taken)
    rename_exclusively(draft, tmp_path / "free")
    assert [each.stat().st_ino for each in (tmp_path / "free", taken)] == inodes
