"""What Orchestra adds to a user's object is no drift to Terraform's provider."""

import pytest

from orchestra.api.rest.terraform import ADDED_ANNOTATIONS
from orchestra.control.controllers.aggregation.apis import NAMESPACED_RESOURCES_ANNOTATION
from orchestra.control.controllers.storage.plans.volumes import CLAIM_DELETED
from orchestra.control.edge.certificates import certificate_secrets
from orchestra.objects import volumes
from orchestra.objects.network.https import STATUS_ANNOTATION
from orchestra.objects.pods import isolation
from orchestra.objects.pods.admission import default_tolerations
from orchestra.objects.volumes import copies, failover_readiness, versions
from orchestra.objects.workloads.scale_to_zero import ASLEEP

PROVIDER = "HashiCorp/1.0 Terraform/1.10.0"
JSON_PATCH = "application/json-patch+json"
PODS = "/api/v1/namespaces/shop/pods"


def test_the_list_has_the_annotations_that_controllers_and_admission_write():
    written = {
        NAMESPACED_RESOURCES_ANNOTATION,
        STATUS_ANNOTATION,
        ASLEEP,
        isolation.CONFINED,
        default_tolerations.EXPLICIT_TOLERATION,
        certificate_secrets.ISSUER_ANNOTATION,
        certificate_secrets.HASH_ANNOTATION,
        CLAIM_DELETED,
        volumes.PROVIDED,
        volumes.QUOTA,
        volumes.HOLD,
        volumes.COPY_NODES,
        volumes.ERASE,
        volumes.ERASED_ON,
        copies.COPIES,
        failover_readiness.REPLICA_STATE,
        failover_readiness.NO_FAILOVER,
        versions.VERSION,
        versions.FOUND,
        versions.FAILURE,
    }
    assert written <= {key for keys in ADDED_ANNOTATIONS.values() for key in keys}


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
