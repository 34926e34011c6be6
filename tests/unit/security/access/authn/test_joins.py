"""Machines that join at once share transactions, and each is evaluated as if it had come alone."""

import asyncio

import pytest

from orchestra.base.clock import SystemClock
from orchestra.base.errors import AlreadyExists, Unauthorized
from orchestra.pb import trust_v1_pb2 as pb
from orchestra.security.access.authn.credential_cache import CredentialCache
from orchestra.security.access.authn.credentials import CredentialManager
from orchestra.security.access.keyring.master_keys import MasterKeys
from orchestra.security.pki.keys import new_key, public_key_of
from tests.memory_store import MemoryStore


@pytest.fixture
def store():
    return MemoryStore()


@pytest.fixture
async def records(store):
    made = CredentialCache(store, MasterKeys("m1", None, (), pb.MasterKeys()), SystemClock(), tuple)
    await made.load()
    following = asyncio.create_task(made.follow())
    yield made
    following.cancel()
    await asyncio.wait([following])


async def join_all(records, names, uses_max=0):
    """Returns the type of each join's error, or None."""
    credentials = CredentialManager(records)
    token, _ = await credentials.create(pb.Credential(type=pb.Credential.AGENT_TOKEN, uses_max=uses_max), 60)
    joins = [
        credentials.join_node(name, public_key_of(new_key()), token.id, is_taken=False) for name in names
    ]
    return token.id, [each and type(each) for each in await asyncio.gather(*joins, return_exceptions=True)]


async def test_many_machines_take_few_transactions(records, store):
    token, errors = await join_all(records, [f"n{at}" for at in range(300)])
    assert errors == [None] * 300
    assert (len(records.by_node), records.by_id[token].uses) == (300, 300)
    assert store.revision < 10


async def test_a_name_and_a_tokens_last_use_are_given_once(records):
    token, errors = await join_all(records, ["a", "b", "b", "c", "d"], uses_max=3)
    assert errors == [None, None, AlreadyExists, None, Unauthorized]
    assert {name: len(ids) for name, ids in records.by_node.items()} == {"a": 1, "b": 1, "c": 1}
    assert (records.by_id[token].uses, len(records.by_key)) == (3, 3)
