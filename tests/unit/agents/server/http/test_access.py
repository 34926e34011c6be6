"""The kubelet's port caches the masters' reviews as a kubelet does, and limits how many it asks for."""

import asyncio

import pytest

from orchestra.aio.http1 import RequestHead
from orchestra.aio.rpc.contract import CallError, Code
from orchestra_agent.server.http.access import AccessControl, Client, User
from orchestra_agent.server.http.messages import parse_request
from tests.manual_clock import ManualClock

CLIENT = Client("10.0.0.1")


class Masters:
    """The other side of the reviews. It knows the token `good`."""

    def __init__(self) -> None:
        self.clock = ManualClock()
        self.calls: list[str] = []
        self.allows = True
        self.is_down = False
        self.control = AccessControl("n1", self, self.clock)

    async def token(self, token: str) -> User | None:
        if self.is_down:
            raise CallError(Code.UNAVAILABLE)
        self.calls.append("token")
        return User("u", ()) if token == "good" else None

    async def certificate(self, certificate: bytes, authority: bytes) -> User | None:
        return None

    async def access(self, user: User, verb: str, node: str, subresource: str) -> bool:
        self.calls.append(subresource)
        return self.allows

    async def status(self, token: str = "good", client: Client = CLIENT) -> int:
        request = parse_request(RequestHead("GET", "/metrics", {"authorization": f"Bearer {token}"}))
        refusal = await self.control.check(request, client)
        return 200 if refusal is None else refusal.status


@pytest.fixture
def masters() -> Masters:
    return Masters()


async def test_a_permission_lasts_five_minutes_and_a_denial_half_a_minute(masters):
    assert await masters.status() == 200
    masters.allows = False
    masters.clock.advance(119)
    assert (await masters.status(), masters.calls) == (200, ["token", "metrics"])
    masters.clock.advance(180)
    assert (await masters.status(), masters.calls) == (200, ["token", "metrics", "token"])
    masters.clock.advance(1)
    assert await masters.status() == 403
    masters.allows = True
    masters.clock.advance(29)
    assert await masters.status() == 403
    masters.clock.advance(1)
    assert await masters.status() == 200


async def test_without_a_master_only_cached_callers_are_served(masters):
    assert await masters.status() == 200
    masters.is_down = True
    assert (await masters.status(), await masters.status("other")) == (200, 503)
    masters.clock.advance(120)
    assert await masters.status() == 503
    masters.is_down = False
    assert await masters.status() == 200


async def test_a_token_counts_if_the_certificate_is_revoked(masters):
    client = Client("10.0.0.1", b"certificate", b"authority")
    assert (await masters.status("", client), await masters.status("good", client)) == (401, 200)


async def test_a_flood_of_wrong_tokens_is_limited_and_locks_nobody_out(masters):
    assert await masters.status() == 200
    masters.clock.advance(300)
    flood = await asyncio.gather(*(masters.status(f"wrong{number}") for number in range(600)))
    assert 0 < flood.count(401) < 100
    assert set(flood) == {401, 429}
    assert await masters.status() == 200
    assert await masters.status("new", Client("10.0.0.2")) == 401
