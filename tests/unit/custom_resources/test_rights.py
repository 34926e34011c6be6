"""The gate cannot check the rights to a kind that its master has not heard of, so the handler does."""

import pytest

from orchestra.api.grpc.request_info import access_rule_for, representation_for
from orchestra.apiserver import ObjectStore
from orchestra.pb import api_v1_pb2 as api
from orchestra.security.access.calls import CALLER, Caller, Denied
from orchestra.security.auth.model import Attributes
from tests.unit.custom_resources.widgets import define


class WithoutRights(Caller):
    async def require(self, asked):
        raise Denied(repr(asked))


async def test_a_master_that_lags_checks_the_rights_all_the_same(world, client):
    await define(client)
    lagging = ObjectStore(world.store, clock=world.clock)
    request = api.DeleteRequest(resource="wg", namespace="shop", name="a")
    asked = Attributes("delete", "example.com", "widgets", "shop", "a")
    assert access_rule_for(lagging.kinds, "Delete")(request) == ()
    CALLER.set(WithoutRights())
    with pytest.raises(Denied) as raised:
        await representation_for(lagging, "Delete", request)
    assert raised.value.message == repr(asked)
    assert access_rule_for(lagging.kinds, "Delete")(request) == (asked,)
