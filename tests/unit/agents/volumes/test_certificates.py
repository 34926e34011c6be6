"""A node's certificates over hours, against the real API on a store in memory. The test is the signer."""

import asyncio
import contextlib
import time

import pytest
from cryptography import x509
from cryptography.hazmat.primitives.serialization import load_pem_private_key

from orchestra.aio.prometheus import Metrics
from orchestra.apiserver import ObjectStore
from orchestra.base.clock import SystemClock
from orchestra.base.errors import Unavailable
from orchestra.objects.kinds import POD_CERTIFICATE_REQUEST
from orchestra.objects.pod_certificates import outcome_of
from orchestra.objects.validation.pod_certificates import KEY_TYPES
from orchestra.pb import core
from orchestra_agent.pod_model.spec.configs import NotKnownYet
from orchestra_agent.volumes.certificates.manager import CertificateManager
from orchestra_agent.volumes.failures import VolumeFailure
from orchestra_agent.volumes.sources.contents import (
    ContentInputs,
    KeyAndChain,
    VolumeFile,
    contents_of,
    is_secret,
)
from tests.conformance.place import message, pod, shell
from tests.contract.apis.grpc_api import grpc_api
from tests.memory_store import MemoryStore
from tests.signing_requests import SIGNER, answered, certificate_volume, issued
from tests.waiting import until


class Node:
    def __init__(self, client, folder):
        self.client = client
        self.folder = folder
        self.is_cut_off = False
        self.events = []
        self.changes = 0
        self.task = None

    async def api(self):
        if self.is_cut_off:
            raise Unavailable("no master answers")
        return self.client

    async def start_agent(self, **fields):
        """Replaces the agent, and returns the source of its one pod."""
        await self.stop_agent()
        self.manager = CertificateManager("n1", self.api, lambda: int(time.time()))
        self.task = asyncio.create_task(self.manager.run())
        made = message(pod("p", shell("true"), volumes=[certificate_volume(**fields)]))
        made.metadata.namespace = "default"
        made.metadata.uid = "pod-uid"
        return self.manager.add(made, self.folder, self.changed, lambda *event: self.events.append(event))[
            "tls", 0
        ]

    async def stop_agent(self):
        if self.task is not None:
            self.task.cancel()
            with contextlib.suppress(asyncio.CancelledError):
                await self.task

    def changed(self):
        self.changes += 1

    async def pending(self):
        found = await self.client.list(POD_CERTIFICATE_REQUEST)
        return [each for each in found.items if outcome_of(each) is None]

    async def answer(self, how=issued):
        [request] = await until(self.pending)
        written = await self.client.update(how(request), subresource="status")
        await asyncio.sleep(1)
        return written


@pytest.fixture
async def node(tmp_path):
    store = MemoryStore()
    objects = ObjectStore(store, clock=SystemClock())
    await objects.ensure_namespaces()
    await objects.create(core.Node(metadata={"name": "n1"}))
    await objects.create(core.ServiceAccount(metadata={"name": "default", "namespace": "default"}))
    async with grpc_api(objects) as client:
        made = Node(client, tmp_path / "certificates")
        yield made
        await made.stop_agent()
    await store.close()


def is_pair(found):
    return load_pem_private_key(found.key, None).public_key() == (
        x509.load_pem_x509_certificate(found.chain).public_key()
    )


@pytest.mark.parametrize("key_type", KEY_TYPES)
async def test_each_key_type_gets_its_certificate(node, key_type):
    source = await node.start_agent(
        keyType=key_type, maxExpirationSeconds=7200, userAnnotations={"a.io/role": "web"}
    )
    with pytest.raises(NotKnownYet):
        source.current()
    request = await node.answer()
    assert is_pair(source.current())
    assert (node.changes, node.events) == (1, [])
    assert request.spec.maxExpirationSeconds == 7200
    assert request.spec.unverifiedUserAnnotations == {"a.io/role": "web"}
    assert request.metadata.ownerReferences[0].uid == request.spec.podUID == "pod-uid"
    key = load_pem_private_key(source.current().key, None)
    assert str(getattr(key, "key_size", 25519)) in key_type


async def test_a_waiting_pod_says_what_it_waits_for(node):
    node.is_cut_off = True
    source = await node.start_agent()
    await asyncio.sleep(5)
    with pytest.raises(VolumeFailure, match="cannot request a certificate: no master answers"):
        source.current()
    node.is_cut_off = False
    await asyncio.sleep(60)
    [first] = await node.pending()
    with pytest.raises(VolumeFailure, match=f"the signer {SIGNER} to answer .* {first.metadata.name}"):
        source.current()
    await node.client.delete(POD_CERTIFICATE_REQUEST, "default", first.metadata.name)
    assert (await node.answer()).metadata.name != first.metadata.name
    assert is_pair(source.current())


@pytest.mark.parametrize("outcome", ["Denied", "Failed"])
async def test_a_refusal_is_final(node, outcome):
    source = await node.start_agent()
    await node.answer(lambda request: answered(request, outcome, "not today"))
    await asyncio.sleep(3600)
    with pytest.raises(VolumeFailure, match="Tested: not today"):
        source.current()
    assert [reason for reason, _ in node.events] == [outcome]
    assert not await node.pending()


async def test_a_refresh_has_a_new_key_and_survives_restarts_of_the_agent(node):
    source = await node.start_agent()
    await node.answer()
    first = source.current()
    await asyncio.sleep(1000)
    source = await node.start_agent()
    assert source.current() == first
    await asyncio.sleep(790)
    assert not await node.pending()
    await asyncio.sleep(45)
    assert len(await node.pending()) == 1
    assert source.current() == first
    await node.answer()
    second = source.current()
    assert is_pair(second)
    assert second.key != first.key
    assert (await node.start_agent()).current() == second
    assert node.events == []
    assert node.folder.stat().st_mode & 0o777 == 0o700


async def test_without_masters_the_certificate_stays_and_its_expiry_is_reported(node):
    source = await node.start_agent()
    await node.answer()
    first = source.current()
    node.is_cut_off = True
    await asyncio.sleep(3700)
    assert source.current() == first
    assert [reason for reason, _ in node.events] == ["CertificateOverdueForRefresh", "CertificateExpired"]
    assert node.events[1][1].endswith("no master answers")
    metrics = Metrics()
    node.manager.add_metrics(metrics)
    assert f'kubelet_podcertificate_states{{signer_name="{SIGNER}",state="expired"}} 1' in metrics.text()
    node.is_cut_off = False
    await asyncio.sleep(40)
    await node.answer()
    assert source.current() != first


async def test_a_damaged_file_leads_to_a_new_request_and_a_removed_pod_to_none(node):
    node.folder.mkdir()
    (node.folder / "tls.0").write_text('{"key": 1}')
    source = await node.start_agent()
    await node.answer()
    assert is_pair(source.current())
    node.manager.remove("pod-uid")
    await asyncio.sleep(3600)
    assert not await node.pending()


async def test_a_key_type_that_an_earlier_release_has_stored(node):
    source = await node.start_agent(keyType="")
    await asyncio.sleep(1)
    with pytest.raises(VolumeFailure, match="is none of RSA3072"):
        source.current()


@pytest.mark.parametrize(
    ("security", "fields", "mode", "user"),
    [({}, {}, 0o644, -1), ({"runAsUser": 7}, {}, 0o600, 7), ({"runAsUser": 7}, {"user": 8}, 0o600, 8)],
)
def test_files(security, fields, mode, user):
    volume = certificate_volume(keyPath="key", certificateChainPath="chain", **fields)
    made = message(pod("p", shell("true"), volumes=[volume], securityContext=security))
    source = made.spec.volumes[0].volumeSource
    certificates = {("tls", 0): KeyAndChain(b"K", b"C")}
    inputs = ContentInputs(made, None, None, certificates=lambda *key: certificates[key], volume="tls")
    assert is_secret(source)
    assert contents_of(source, inputs) == {
        path: VolumeFile(data, mode, user)
        for path, data in (("bundle.pem", b"KC"), ("key", b"K"), ("chain", b"C"))
    }
