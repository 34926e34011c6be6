"""Which file counts when several have the same static pod."""

from pathlib import Path

from orchestra.pb import core
from orchestra_agent.pods.managers.static_pods import duplicate_manifests


def test_copies_of_a_manifest_are_passed_over():
    copies = ("#web.yaml#", "web (1).yaml", "web.bak", "web.yaml.bak", "web.yaml~")
    pods = {Path(name): core.Pod(metadata={"name": "web"}) for name in (*copies, "web.yaml")}
    pods[Path("db.old")] = core.Pod(metadata={"name": "db"})
    assert duplicate_manifests(pods) == {Path(name): Path("web.yaml") for name in copies}
