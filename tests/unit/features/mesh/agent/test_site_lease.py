"""A node that renews its own lease, on virtual time. The lease lasts 30 s, and the node needs no witness."""

import asyncio
from collections.abc import Sequence

import pytest

from orchestra.base.units import NS_PER_SECOND
from orchestra.pb import agent_v1_pb2 as wire
from orchestra_agent.features.mesh.site_lease import SiteLeaseRenewer
from orchestra_agent.masters.session.registration import Registration

TERMS = wire.SiteLease(duration_ms=900_000)


async def no_witness(names: Sequence[str]) -> bool:
    return False


@pytest.mark.parametrize(
    ("spawner_until_s", "is_restored"),
    [
        pytest.param(200, True, id="the saved renewal"),
        pytest.param(195, True, id="the renewal before it"),
        pytest.param(201, False, id="a master has renewed the lease since"),
        pytest.param(0, False, id="the spawner is new"),
    ],
)
def test_saved_terms_are_resumed_only_if_they_cannot_have_changed(spawner_until_s: int, is_restored: bool):
    registration = Registration(lambda: 100 * NS_PER_SECOND)
    registration.lease_until_ns = spawner_until_s * NS_PER_SECOND
    saved = wire.SavedSiteLease(terms=TERMS, lease_ns=30 * NS_PER_SECOND, lease_until_ns=200 * NS_PER_SECOND)
    assert SiteLeaseRenewer(registration, no_witness, lambda saved: None).restore(saved) == is_restored
    assert (registration.site_lease is not None) == is_restored


async def test_only_a_renewal_that_keeps_pods_running_is_logged(caplog: pytest.LogCaptureFixture):
    loop = asyncio.get_running_loop()
    registration = Registration(lambda: int((loop.time() + 1) * NS_PER_SECOND))
    registration.on_welcome("m1:7070", lease_ms=30_000)
    registration.renew_lease(registration.now(), site_lease=TERMS)
    saved: list[wire.SavedSiteLease] = []
    task = asyncio.create_task(SiteLeaseRenewer(registration, no_witness, saved.append).run())
    await asyncio.sleep(15)
    assert saved
    assert not caplog.records
    await asyncio.sleep(60)
    task.cancel()
    assert len(caplog.records) == 1
