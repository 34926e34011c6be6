"""Through every API, the scale subresource reads and sets the replicas of a workload."""

import pytest

from orchestra.base.errors import Conflict, Invalid, NotFound, PreconditionFailed
from orchestra.objects.kinds import DEPLOYMENT, POD, REPLICA_SET, Kind
from orchestra.pb import autoscaling
from tests.contract.apis.object_api import ObjectApi
from tests.unit.store.samples import deployment, sample


async def test_scale(api: ObjectApi) -> None:
    created = await api.create(deployment("web", 3))
    scale = await api.get_scale(DEPLOYMENT, "default", "web")
    assert (scale.spec.replicas, scale.status.selector) == (3, "app=web")
    wanted = autoscaling.Scale()
    wanted.metadata.name = "web"
    wanted.spec.replicas = 5
    with pytest.raises(PreconditionFailed, match="expected replicas to be 2, was 3"):
        await api.update_scale(DEPLOYMENT, wanted, current_replicas=2)
    scale = await api.update_scale(DEPLOYMENT, wanted, current_replicas=3)
    assert scale.spec.replicas == 5
    assert (await api.get(DEPLOYMENT, "default", "web")).metadata.generation == 2
    wanted.metadata.resourceVersion = created.metadata.resourceVersion
    with pytest.raises(Conflict, match="has been modified"):
        await api.update_scale(DEPLOYMENT, wanted)
    wanted.spec.replicas = -1
    with pytest.raises(Invalid, match="greater than or equal to 0"):
        await api.update_scale(DEPLOYMENT, wanted)
    with pytest.raises(NotFound, match=r"scale|could not find the requested resource"):
        await api.get_scale(POD, "default", "web")


async def test_a_scale_that_was_read_can_be_written_back(api: ObjectApi) -> None:
    await api.create(deployment("web", 2))
    scale = await api.get_scale(DEPLOYMENT, "default", "web")
    scale.spec.replicas = 7
    assert (await api.update_scale(DEPLOYMENT, scale, current_replicas=2)).spec.replicas == 7
    scale.metadata.ClearField("resourceVersion")
    with pytest.raises(PreconditionFailed, match="expected replicas to be 2, was 7"):
        await api.update_scale(DEPLOYMENT, scale, current_replicas=2)


@pytest.mark.parametrize("kind", [DEPLOYMENT, REPLICA_SET], ids=lambda kind: kind.plural)
async def test_scale_dry_run(api: ObjectApi, kind: Kind) -> None:
    await api.create(sample(kind, "web"))
    wanted = await api.get_scale(kind, "default", "web")
    wanted.spec.replicas = 9
    assert (await api.update_scale(kind, wanted, dry_run=True)).spec.replicas == 9
    assert (await api.get_scale(kind, "default", "web")).spec.replicas == 1
