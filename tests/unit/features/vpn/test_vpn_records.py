"""The owners, lifetimes, addresses and limits of the VPN's clients."""

import asyncio

import pytest

from orchestra.base.clock import SystemClock
from orchestra.base.errors import AlreadyExists, BadRequest, PreconditionFailed, Unauthorized
from orchestra.features.vpn.control.records import (
    CLIENTS_PER_OWNER_MAX,
    EXTERNAL_TTL_SECONDS,
    VpnRecords,
    free_address,
)
from orchestra.pb import trust_v1_pb2 as trust
from orchestra.pb import vpn_v1_pb2 as pb
from orchestra.security.access.authn.credential_cache import CredentialCache
from orchestra.security.access.authn.credentials import CredentialManager
from orchestra.security.access.calls import Caller
from orchestra.security.access.keyring.master_keys import MasterKeys
from orchestra.security.auth.model import UNSECURED, User
from tests.memory_store import MemoryStore

GATEWAY = pb.Gateway(node="n1", cidr="10.94.0.0/22")
NOW = 1_800_000_000


class SettableClock(SystemClock):
    seconds = NOW

    def wall_ns(self):
        return self.seconds * 10**9


class Person(Caller):
    user = actor = credential = None

    def __init__(self, name, *groups, credential=""):
        self.user = self.actor = User(name, groups)
        self.credential = credential


@pytest.fixture
def clock():
    return SettableClock()


@pytest.fixture
async def cache(clock):
    keys = MasterKeys("m1", None, (), trust.MasterKeys(trust=trust.Trust(stage=trust.SECURE)))
    made = CredentialCache(MemoryStore(), keys, clock, tuple)
    await made.load()
    following = asyncio.create_task(made.follow())
    yield made
    following.cancel()
    await asyncio.wait([following])


async def stored_user(cache, name, ttl_seconds):
    wanted = trust.Credential(type=trust.Credential.USER, name=name, groups=["dev"])
    created, _ = await CredentialManager(cache).create(wanted, ttl_seconds)
    return Person(name, "dev", credential=created.id)


async def add(cache, caller, name="laptop", *, is_admin=False, key=b"", **ownership):
    records = VpnRecords(cache)
    owner = records.owner_for(caller, pb.Ownership(**ownership), is_admin=is_admin)
    wanted = pb.Client(name=name, public_key=key or f"{owner.name}/{name}".encode())
    return await records.add(wanted, owner, GATEWAY)


async def test_a_client_never_outlasts_the_stored_credential_of_its_owner(cache):
    ada = await stored_user(cache, "ada", 3600)
    assert (await add(cache, ada, ttl_seconds=7200)).expires_seconds == NOW + 3600
    assert (await add(cache, ada, "short", ttl_seconds=60)).expires_seconds == NOW + 60
    given = await add(cache, Person("admin"), "given", is_admin=True, owner="ada")
    assert (given.expires_seconds, given.groups) == (NOW + 3600, ["dev", "system:authenticated"])
    assert (await add(cache, await stored_user(cache, "bob", 0))).expires_seconds == 0


async def test_an_external_owner_gets_seven_days_and_can_renew_with_new_groups(cache, clock):
    # A stored user of the same name must not lend the external one a longer life.
    await stored_user(cache, "kim", 0)
    records = VpnRecords(cache)
    client = await add(cache, Person("kim", "a"))
    assert client.expires_seconds == NOW + EXTERNAL_TTL_SECONDS
    with pytest.raises(BadRequest, match="at most 7 days"):
        await add(cache, Person("kim"), "long", ttl_seconds=EXTERNAL_TTL_SECONDS + 1)
    assert await add(cache, Person("kim"), "long", is_admin=True, ttl_seconds=EXTERNAL_TTL_SECONDS + 1)

    clock.seconds += EXTERNAL_TTL_SECONDS
    assert records.why_disabled(client) == "it has expired"
    owner = records.owner_for(Person("kim", "b"), pb.Ownership(), is_admin=False)
    renewed = await records.renew("laptop", owner)
    assert (renewed.groups, renewed.address, records.why_disabled(renewed)) == (["b"], client.address, "")

    clock.seconds += 60 * 86400
    await add(cache, Person("kim"))
    assert [each.name for each in records.clients()] == ["laptop"]


async def test_a_revocation_during_the_call_leaves_no_client(cache):
    ada = await stored_user(cache, "ada", 0)
    records = VpnRecords(cache)
    owner = records.owner_for(ada, pb.Ownership(), is_admin=False)
    await CredentialManager(cache).revoke(lambda each: each.name == "ada")
    with pytest.raises(Unauthorized):
        await records.add(pb.Client(name="a", public_key=b"a"), owner, GATEWAY)
    with pytest.raises(Unauthorized):
        await add(cache, ada)
    assert (records.clients(), records.gateway()) == ([], None)


async def test_a_client_ends_with_the_right_that_its_owner_has_had(cache):
    records = VpnRecords(cache)
    await add(cache, Person("ada"))
    for owner in ("bob", "grandma"):
        await add(cache, Person("admin"), is_admin=True, owner=owner)
    await records.follow_rights(lambda client: client.owner == "bob")
    assert [each.owner for each in records.clients()] == ["bob", "grandma"]
    await records.follow_rights(lambda client: False)
    assert [each.owner for each in records.clients()] == ["grandma"]


async def test_only_people_own_clients(cache):
    with pytest.raises(BadRequest, match="belongs to a person"):
        await add(cache, Person("system:serviceaccount:a:b"))
    assert "before the cluster was secured" in VpnRecords(cache).why_disabled(pb.Client(owner=UNSECURED.name))


async def test_names_are_unique_for_each_owner_and_keys_in_the_cluster(cache):
    first = await add(cache, Person("ada"))
    assert (await add(cache, Person("bob"))).address != first.address
    with pytest.raises(AlreadyExists, match="already has"):
        await add(cache, Person("ada"), key=b"other")
    with pytest.raises(AlreadyExists, match="key"):
        await add(cache, Person("eve"), key=first.public_key)


async def test_concurrent_additions_respect_the_limit_and_get_distinct_addresses(cache):
    additions = (add(cache, Person("ada"), f"c{number}") for number in range(CLIENTS_PER_OWNER_MAX + 2))
    results = await asyncio.gather(*additions, return_exceptions=True)
    assert sum(isinstance(each, PreconditionFailed) for each in results) == 2
    assert len({each.address for each in VpnRecords(cache).clients()}) == CLIENTS_PER_OWNER_MAX


def test_addresses_wrap_around_and_skip_the_gateway_and_the_last_one():
    assert free_address("10.0.0.0/29", ["10.0.0.2", "10.0.0.6"], "10.0.0.6") == "10.0.0.3"
    with pytest.raises(PreconditionFailed, match="is full"):
        free_address("10.0.0.0/29", [f"10.0.0.{number}" for number in range(2, 7)], "")
