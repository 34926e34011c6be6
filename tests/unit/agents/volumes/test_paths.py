"""A projected file stays within its volume: the masters check that, and the agent again."""

import pytest

from orchestra.objects.generic.defaults import set_defaults
from orchestra.objects.generic.validation import validate_create
from orchestra_agent.volumes.sources.atomic_writer import write_files
from orchestra_agent.volumes.sources.contents import VolumeFile
from tests.unit.store import samples


@pytest.mark.parametrize("path", ["{}/kept", "../../kept", "a/../../../kept"])
def test_a_path_outside_of_the_volume_is_refused(tmp_path, path):
    path, pod = path.format(tmp_path), samples.pod("p")
    pod.spec.volumes.add(name="v").volumeSource.projected.sources.add().serviceAccountToken.path = path
    set_defaults(pod)
    (violation,) = validate_create(pod)
    assert "serviceAccountToken.path" in str(violation)
    (tmp_path / "kept").write_text("mine")
    (tmp_path / "volume").mkdir()
    with pytest.raises(OSError, match="outside of the volume"):
        write_files(tmp_path / "volume", {path: VolumeFile(b"token", 0o644)})
    assert (tmp_path / "kept").read_text() == "mine"
