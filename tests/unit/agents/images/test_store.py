"""The image store and its puller process, when the disk fails."""

from unittest.mock import AsyncMock, Mock

import pytest

from orchestra.images.oci.references import parse_reference
from orchestra_agent.images.puller_process import NoSpaceForImage, PullerProcess
from orchestra_agent.images.store import NodeImages, _Pull


async def test_a_retry_does_not_fall_back_to_an_image_that_was_pruned(tmp_path, monkeypatch):
    images = NodeImages(tmp_path, tmp_path / "registries", lambda: ((), ()))
    pruned = Mock()
    try_pull = AsyncMock(side_effect=[NoSpaceForImage("the disk is full"), Mock()])
    monkeypatch.setattr(images, "_try_pull", try_pull)
    monkeypatch.setattr(images, "_free_disk_space", AsyncMock(return_value=True))
    pull = _Pull(1, parse_reference("web:1"), (), pruned)
    await images._pull(pull, pruned)
    try_pull.assert_awaited_with(pull, None)
    assert not pull.local_id


async def test_the_puller_hears_nothing_of_a_job_that_fails_early(tmp_path, monkeypatch):
    puller = PullerProcess(tmp_path, Mock(side_effect=OSError("no disk")))
    process = Mock()
    process.stdin.is_closing.return_value = False
    monkeypatch.setattr(puller, "_start", AsyncMock(return_value=process))
    with pytest.raises(OSError, match="no disk"):
        async with puller.job(pull="web:1"):
            pass
    await puller.close()
    process.stdin.write.assert_not_called()
