"""Each replica keeps its anonymous volumes, and no update erases one that an earlier release has deployed."""

import pytest

from orchestra.control.controllers.batch.plans.job_pods import new_pod
from orchestra.control.controllers.workloads.plans.stateful_set_claims import replica_claim
from orchestra.features.compose import anonymous_volumes
from orchestra.features.compose.conversion.plans import plan_down, plan_update
from orchestra.features.compose.conversion.target import ImageFacts
from orchestra.objects.kinds import PERSISTENT_VOLUME_CLAIM
from orchestra.objects.volumes import claim_names
from orchestra.objects.workloads.replica_claims import use_own_claims
from orchestra.pb import core
from tests.unit.features.compose.conversion.converting import Converted, run, service
from tests.unit.store.samples import sample

FACTS = {"app": ImageFacts(volumes=["/data"])}


def claims_of_replica(result: Converted, index: int) -> list[str]:
    pod = core.Pod(spec=result.template("app").spec)
    use_own_claims(pod.spec, result.workload("app").metadata, index)
    return sorted(claim_names(pod))


def test_scaling_gives_each_replica_its_own_claims_and_replaces_no_pod() -> None:
    def scaled(replicas: int, after: Converted | tuple[()] = ()) -> Converted:
        keys = f"restart: always, scale: {replicas}, volumes: [/cache, 'all:/all']"
        return run(service(keys, "volumes: {all: }"), images=FACTS, after=after)

    one = scaled(1)
    three = scaled(3, one)
    assert claims_of_replica(three, 0) == claims_of_replica(one, 0) == ["all", "app-cache", "app-data"]
    assert claims_of_replica(three, 2) == ["all", "app-cache-3", "app-data-3"]
    assert len(three.all("PersistentVolumeClaim")) == 7
    again = scaled(1, three)
    assert one.template("app") == three.template("app") == again.template("app")
    plan = plan_update(again.conversion, three.stored)
    assert [*plan.delete_before, *plan.delete_after] == []
    # A replica that `orchestra scale` adds must not open the files of the first.
    assert claims_of_replica(one, 2) == claims_of_replica(three, 2)


@pytest.mark.parametrize("restart", ["no", "on-failure"])
def test_the_pods_of_a_job_have_their_own_claims(restart: str) -> None:
    job = run(service(f"restart: '{restart}', scale: 2"), images=FACTS).workload("app")
    assert job.spec.completionMode == "Indexed"
    assert [list(claim_names(new_pod(job, index))) for index in (0, 1)] == [["app-data"], ["app-data-2"]]


def test_down_treats_the_claims_of_all_replicas_alike() -> None:
    text = service("restart: always, scale: 2")
    first = run(text, images=FACTS)
    assert not plan_down("shop", "shop", first.stored, services=["app"], volumes=True).kept_claims
    claims = anonymous_volumes.claims_of("shop", ["app"], first.stored)
    for number, claim in enumerate(claims):
        claim.metadata.uid = f"uid-{number}"
    second = run(text, images=FACTS, after=anonymous_volumes.as_detached(claims, claims))
    names = {name for index in (0, 1) for name in claims_of_replica(second, index)}
    assert len(names - first.all("PersistentVolumeClaim").keys()) == 2


def test_an_update_that_would_erase_a_volume_without_a_claim_is_refused() -> None:
    text = service("restart: always, scale: 2")
    old = run(text)
    same = run(text, after=old, images=FACTS)
    assert same.workload("app") == old.workload("app")
    assert not plan_update(same.conversion, old.stored).conflicts
    assert plan_update(same.conversion, old.stored, recreate=True).conflicts
    changed = service("restart: always, scale: 2, command: new")
    [conflict] = plan_update(run(changed, after=old, images=FACTS).conversion, old.stored).conflicts
    assert "would erase /data of the service app" in conflict
    renewed = run(changed, after=old, images=FACTS, renewed_services=["app"])
    assert renewed.mounts("app") == {"/data": "claim app-data"}
    assert not plan_update(renewed.conversion, old.stored).conflicts


def test_a_new_version_of_an_image_may_add_a_volume() -> None:
    old = run(service("restart: always"))
    facts = {"app": ImageFacts(), "app:2": FACTS["app"]}
    new = run("services: {app: {image: 'app:2', restart: always}}", after=old, images=facts)
    assert new.mounts("app") == {"/data": "claim app-data"}
    assert not plan_update(new.conversion, old.stored).conflicts


@pytest.mark.parametrize("volume", ["", ", volumes: [/data]"])
@pytest.mark.parametrize("before", ["deploy: {mode: global}", "restart: always"])
def test_an_update_of_a_global_service_needs_new_volumes(before: str, volume: str) -> None:
    old = run(service(before + volume), images=FACTS)
    same = run(service(before + volume), images=FACTS, after=old)
    assert same.workload("app") == old.workload("app")
    assert not plan_update(same.conversion, old.stored).conflicts
    changed = service("deploy: {mode: global}, command: new" + volume)
    [conflict] = plan_update(run(changed, images=FACTS, after=old).conversion, old.stored).conflicts
    assert "would erase /data of the service app" in conflict
    renewed = run(changed, images=FACTS, after=old, renewed_services=["app"])
    assert not plan_update(renewed.conversion, old.stored).conflicts


def test_a_global_service_that_runs_only_on_one_node_has_claims() -> None:
    result = run(service("deploy: {mode: global}, restart: on-failure"), images=FACTS)
    assert result.mounts("app") == {"/data": "claim app-data"}


@pytest.mark.parametrize("is_name_taken", [False, True])
def test_up_takes_over_the_claim_that_scaling_has_added(is_name_taken: bool) -> None:
    one = run(service("restart: always"), images=FACTS)
    first = one.all("PersistentVolumeClaim")["app-data"]
    others = [sample(PERSISTENT_VOLUME_CLAIM, "app-data-2")] if is_name_taken else []
    added = replica_claim(first, 1, "app-data-2", [first, *others])
    assert added is not None
    assert (added.metadata.name != "app-data-2") == is_name_taken
    two = run(service("restart: always, scale: 2"), images=FACTS, after=[*one.stored, added])
    assert claims_of_replica(two, 1) == [added.metadata.name]
    assert two.all("PersistentVolumeClaim")[added.metadata.name] == added
    assert not plan_down("shop", "shop", [*one.stored, added], services=["app"], volumes=True).kept_claims
