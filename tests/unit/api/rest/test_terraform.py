"""What Orchestra adds to a user's object is no drift to Terraform's provider."""

import pytest
import yaml

from orchestra.api.rest.terraform import ADDED_ANNOTATIONS
from orchestra.objects import volumes
from orchestra.objects.pods import isolation
from scripts.installer.programs import ROOT

PROVIDER = "HashiCorp/1.0 Terraform/1.10.0"
JSON_PATCH = "application/json-patch+json"
PODS = "/api/v1/namespaces/shop/pods"


def test_the_list_has_the_annotations_that_controllers_and_admission_write():
    # Another test ensures that this file describes every annotation in the source.
    sections = yaml.safe_load((ROOT / "orchestra/objects/own_names/annotations.yaml").read_text())["sections"]
    written = {
        (kind, key)
        for section in sections
        if section["title"].startswith("Annotations that Orchestra writes")
        for key, entry in section["names"].items()
        for kind in entry["where"].split(", ")
        if kind in ADDED_ANNOTATIONS
    }
    hidden = {(kind, key) for kind, keys in ADDED_ANNOTATIONS.items() for key in keys}
    # Only the pods of controllers get these, and Terraform does not manage such pods.
    assert written - hidden == {
        ("Pod", "orchestra.dev/shared-writer"),
        ("Pod", "orchestra.dev/stands-in-for"),
        ("Pod", "orchestra.dev/stopped-by-job"),
    }


async def test_the_provider_sees_its_own_annotations_and_others_see_all(rest):
    labels = {"pod-security.kubernetes.io/enforce": "baseline"}
    await rest.ask("POST", "/api/v1/namespaces", {"metadata": {"name": "shop", "labels": labels}})
    own = {"note": "a", "orchestra.dev/rebalance": "false"}
    pod = {
        "metadata": {"name": "a", "annotations": own},
        "spec": {"containers": [{"name": "a", "image": "a"}]},
    }
    created = await rest.ask("POST", PODS, pod, user_agent=PROVIDER)
    assert created.json["metadata"]["annotations"] == own
    read = (await rest.ask("GET", f"{PODS}/a", user_agent=PROVIDER)).json
    assert read == created.json
    assert (await rest.ask("PUT", f"{PODS}/a", read, user_agent=PROVIDER)).status == 200
    seen = (await rest.ask("GET", f"{PODS}/a", user_agent="kubectl/v1.34.3")).json
    assert seen["metadata"]["annotations"] == {**own, isolation.CONFINED: "baseline"}


@pytest.mark.parametrize("method", ["PATCH", "PUT"])
async def test_replacing_all_annotations_keeps_the_hidden_ones_and_removes_configured_ones(rest, method):
    async def replace(annotations):
        if method == "PUT":
            body = {**volume, "metadata": {"name": "a", "annotations": annotations}}
            answer = await rest.ask("PUT", path, body, user_agent=PROVIDER)
        else:
            body = [{"op": "add", "path": "/metadata/annotations", "value": annotations}]
            answer = await rest.ask("PATCH", path, body, user_agent=PROVIDER, content_type=JSON_PATCH)
        assert answer.json["metadata"]["annotations"] == annotations
        read = await rest.ask("GET", path, user_agent=PROVIDER)
        assert read.json["metadata"]["annotations"] == annotations
        return (await rest.ask("GET", path)).json["metadata"]["annotations"]

    path = "/api/v1/persistentvolumes/a"
    state = {volumes.PROVIDED: "1Gi", volumes.QUOTA: "none"}
    spec = {"capacity": {"storage": "1Gi"}, "accessModes": ["ReadWriteOnce"], "hostPath": {"path": "/a"}}
    volume = {"metadata": {"name": "a", "annotations": state}, "spec": spec}
    assert (await rest.ask("POST", "/api/v1/persistentvolumes", volume)).status == 201
    assert await replace({volumes.HOLD: "repair"}) == {**state, volumes.HOLD: "repair"}
    assert await replace({"note": "a"}) == {**state, "note": "a"}
