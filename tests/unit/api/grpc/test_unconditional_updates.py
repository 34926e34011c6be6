"""An update without a resourceVersion, while another client writes the same object."""

import pytest

from orchestra.apiserver import ObjectStore
from orchestra.apiserver.admission.contract import UPDATE, Plugin
from orchestra.apiserver.writes.retrier import WRITE_TRIES
from orchestra.base.clock import SystemClock
from orchestra.base.errors import Conflict
from orchestra.objects import kinds
from tests.contract.apis.grpc_api import grpc_api
from tests.contract.apis.steps import annotated
from tests.memory_store import MemoryStore
from tests.unit.store.samples import sample

# Kubernetes demands a resourceVersion for the second only.
BOTH_SORTS = pytest.mark.parametrize("kind", [kinds.CONFIG_MAP, kinds.POD_DISRUPTION_BUDGET])


class Rival(Plugin):
    """Writes the object between an update's read and its transaction, at most `writes_max` times."""

    operations = (UPDATE,)

    def __init__(self, store, writes_max):
        self.objects = ObjectStore(store, clock=SystemClock())
        self.writes_max = writes_max
        self.writes = 0

    async def admit(self, request):
        if self.writes < self.writes_max:
            self.writes += 1
            await self.objects.update(annotated(request.old, by=f"rival {self.writes}"))


async def contested(kind, writes_max):
    store = MemoryStore()
    rival = Rival(store, writes_max)
    objects = ObjectStore(store, clock=SystemClock(), plugins=[rival])
    await objects.ensure_namespaces()
    return objects, rival, await objects.create(sample(kind, "web"))


@BOTH_SORTS
async def test_it_is_repeated_after_a_concurrent_write(kind):
    objects, rival, _ = await contested(kind, 2)
    async with grpc_api(objects) as api:
        await api.update(annotated(sample(kind, "web"), by="client"))
    assert rival.writes == 2
    assert (await objects.get(kind, "default", "web")).metadata.annotations["by"] == "client"


@BOTH_SORTS
async def test_it_gives_up_like_any_other_write(kind):
    objects, rival, _ = await contested(kind, 2 * WRITE_TRIES)
    async with grpc_api(objects) as api:
        with pytest.raises(Conflict):
            await api.update(annotated(sample(kind, "web"), by="client"))
    assert rival.writes == WRITE_TRIES


@BOTH_SORTS
async def test_an_update_with_a_version_is_not_repeated(kind):
    objects, _, created = await contested(kind, 1)
    async with grpc_api(objects) as api:
        with pytest.raises(Conflict):
            await api.update(annotated(created, by="client"))
    assert (await objects.get(kind, "default", "web")).metadata.annotations["by"] == "rival 1"
