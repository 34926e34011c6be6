"""Reading the record of a mirrored volume from its annotation."""

import pytest

from orchestra.base.errors import BadRequest
from orchestra.objects import volumes
from orchestra.objects.volumes.drbd import read_mirror
from orchestra.pb import storage


@pytest.mark.parametrize("text", ['{"serial": 0}', '{"link": 0}'])
def test_zero_is_damage_because_it_means_none_in_a_report(text):
    volume = storage.PersistentVolume(metadata={"annotations": {volumes.MIRROR: text}})
    with pytest.raises(BadRequest, match="at least 1"):
        read_mirror(volume)
