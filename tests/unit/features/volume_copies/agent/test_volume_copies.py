"""What an agent refuses to do with a volume, whatever the master orders."""

import pytest

from orchestra.base.errors import OrchestraError
from orchestra.objects import volumes
from orchestra.objects.volumes.drbd import MIRRORED_DATA_FOLDER, Mirror, write_mirror
from orchestra.objects.volumes.versions import advance
from orchestra.pb.copies_v1_pb2 import CopyCommand
from orchestra_agent.features.volume_copies.streams import check_disk, why_unsafe
from orchestra_agent.volumes.persistent_volumes.catalog import OUTDATED_MESSAGE, VolumeCatalog
from tests.unit.features.volume_copies.plans.test_planner import World

NOT_MOUNTED = "the mirrored volume is not mounted: it has only one copy"
CONVERSION = {"verb": "COPY", "source": "data", "target": MIRRORED_DATA_FOLDER}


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
        ({"verb": "SEND", "source": "data"}, "n1", "mirrored", NOT_MOUNTED),
        ({"verb": "SEND", "source": "data"}, "n1", "mirrored mounted used", ""),
        ({"verb": "SEND", "source": "data"}, "n1", "converting used", ""),
        ({"verb": "SEND", "source": "snapshots/one"}, "n2", "mirrored", ""),
        ({"verb": "INSTALL"}, "n1", "mirrored mounted held", "the volume is mirrored"),
        ({"verb": "INSTALL_MIRRORED"}, "n1", "mirrored held", NOT_MOUNTED),
        ({"verb": "INSTALL_MIRRORED"}, "n1", "mirrored mounted", "the volume is not on hold"),
        ({"verb": "INSTALL_MIRRORED"}, "n1", "mirrored mounted held used", "a pod still uses the volume"),
        ({"verb": "INSTALL_MIRRORED"}, "n1", "converting mounted held", "the volume is not mirrored"),
        (CONVERSION, "n1", "converting mounted used", ""),
        (CONVERSION, "n1", "converting", NOT_MOUNTED),
        (CONVERSION, "n1", "mirrored mounted", "the volume is not being converted"),
        ({"verb": "RETIRE"}, "n1", "mirrored", ""),
        ({"verb": "RETIRE"}, "n1", "converting", "the volume's data is on this node"),
        ({"verb": "REMOVE", "folders": ["mirror"]}, "n2", "converting", "the volume is mirrored"),
        ({"verb": "REMOVE", "folders": ["mirror"]}, "n1", "used", ""),
    ],
)
def test_objections_for_a_volume_on_n1(fields, node, state, why):
    catalog, volume = VolumeCatalog(), World().volume
    catalog.volumes["v"], catalog.is_current = volume, True
    if "held" in state:
        volume.metadata.annotations[volumes.HOLD] = "it moves"
    if "outdated" in state:
        advance(catalog.last_known.setdefault("v", World().volume))
    if "mirrored" in state or "converting" in state:
        write_mirror(volume, Mirror(is_converting="converting" in state))
    if "mounted" in state:
        catalog.set_drbd_size("v", 1)
    if "used" in state:
        catalog.use("pod", {"v"})
    assert why_unsafe(CopyCommand(**{"volume": "v", "uid": "u"} | fields), catalog, node) == why


@pytest.mark.parametrize(
    "fields",
    [
        {"verb": "RETIRE"},
        {"verb": "REMOVE", "folders": ["data"]},
        {"verb": "RECOVER"},
        {"verb": "SEND"},
        {"verb": "COPY", "home_folder": "volumes"},
    ],
)
def test_a_command_fails_until_the_disk_of_the_class_is_mounted(fields, tmp_path):
    home = tmp_path / "ssd" / "v"
    with pytest.raises(OrchestraError, match="mount its disk"):
        check_disk(CopyCommand(**fields), home, tmp_path)
    check_disk(CopyCommand(verb="REMOVE", folders=["copy"]), home, tmp_path)
    check_disk(CopyCommand(verb="RECEIVE", home_folder="volumes"), home, tmp_path)
    check_disk(CopyCommand(**fields), tmp_path / "volumes" / "v", tmp_path)
    home.parent.mkdir()
    check_disk(CopyCommand(**fields), home, tmp_path)
