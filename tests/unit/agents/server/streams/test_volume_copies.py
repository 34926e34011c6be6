"""What an agent refuses to do with a volume, whatever the master orders."""

import pytest

from orchestra.objects import volumes
from orchestra.objects.volumes.versions import advance
from orchestra.pb.copies_v1_pb2 import CopyCommand
from orchestra_agent.server.streams.volume_copies import why_unsafe
from orchestra_agent.volumes.persistent_volumes.catalog import OUTDATED_MESSAGE, VolumeCatalog
from tests.unit.control.controllers.storage.plans.copies.test_planner import World


@pytest.mark.parametrize(
    ("fields", "node", "state", "why"),
    [
        ({"verb": "SEND", "source": "data"}, "n1", "used", ""),
        ({"verb": "SEND", "source": "data"}, "n1", "used held", "a pod still uses the volume"),
        ({"verb": "INSTALL"}, "n1", "held", ""),
        ({"verb": "INSTALL"}, "n1", "used held", "a pod still uses the volume"),
        ({"verb": "INSTALL"}, "n2", "", "the volume is not on hold"),
        ({"verb": "REMOVE", "folders": ["data"]}, "n2", "", ""),
        ({"verb": "REMOVE", "folders": ["data"]}, "n1", "", "the volume's data is on this node"),
        ({"verb": "RETIRE"}, "n1", "held", "the volume's data is on this node"),
        ({"verb": "RETIRE"}, "n2", "used", "a pod still uses the volume"),
        ({"verb": "REMOVE", "folders": ["data"]}, "n2", "outdated", OUTDATED_MESSAGE),
        ({"uid": "another"}, "n1", "", "the volume was deleted"),
        ({"revision": 2}, "n1", "", "the node has not heard of the volume's last change"),
    ],
)
def test_objections_for_a_volume_on_n1(fields, node, state, why):
    catalog, volume = VolumeCatalog(), World().volume
    catalog.volumes["v"], catalog.is_current = volume, True
    if "held" in state:
        volume.metadata.annotations[volumes.HOLD] = "it moves"
    if "outdated" in state:
        advance(catalog.last_known.setdefault("v", World().volume))
    if "used" in state:
        catalog.use("pod", {"v"})
    assert why_unsafe(CopyCommand(**{"volume": "v", "uid": "u"} | fields), catalog, node) == why
