"""Calls that outlast their ID token, and the limits on the sign-in calls that need no credentials."""

import asyncio
import time
from types import SimpleNamespace

import pytest

from orchestra.aio.rpc.contract import CallError
from orchestra.base.errors import TooManyRequests, Unauthorized, Unavailable
from orchestra.cli.masters_images import masters_registry
from orchestra.client import Credentials
from orchestra.client.logins import Login, save_login
from orchestra.features.sign_in.api import service as sign_in
from orchestra.features.sign_in.control import flows
from orchestra.objects.kinds import CONFIG_MAP
from orchestra.pb import access_v1_pb2 as pb
from orchestra.pb import streams_v1_pb2 as streams
from orchestra.security.access.calls import CALLER_ADDRESS
from orchestra.security.access.oidc import fetching
from orchestra.security.access.oidc.fetching import ProviderError
from orchestra.security.auth.limits import CallerLimits
from tests.manual_clock import ManualClock
from tests.waiting import until

HOUR = 3600


@pytest.fixture(autouse=True)
async def _with_sign_in(master, provider):
    await master.good(f"sign-in enable {provider.enable_flags}")
    await master.good("create clusterrolebinding admins --clusterrole cluster-admin --group admins")


async def test_streams_do_not_keep_an_expired_token_alive(master, provider, monkeypatch):
    gate = master.backend.gate
    clock = ManualClock(time.time_ns())
    monkeypatch.setattr(gate.credential_cache, "_clock", clock)
    credentials = await master.bearer(provider.token("ann", exp=int(time.time()) + HOUR))

    async def watch():
        async for _ in master.client(credentials).watch(CONFIG_MAP, "default"):
            pass

    streams_before = set(gate.streams)
    watching = asyncio.create_task(watch())
    (watch_task,) = await until(lambda: set(gate.streams) - streams_before)
    # The client opens a stream while its token is valid, and sends the request after the expiry.
    call = master.stub(streams, "Streams", credentials).Open()
    await until(lambda: len(set(gate.streams) - streams_before) == 2)
    clock.advance(1.5 * HOUR)
    await call.write(streams.StreamInput(open={"namespace": "default", "pod": "a", "port": {"port": 80}}))
    with pytest.raises(CallError, match="sign-in token of this stream has expired"):
        await call.read()

    assert await gate.streams[watch_task].recheck()
    clock.advance(HOUR)
    # Any change of the setting makes the master check its streams, as it otherwise does once a minute.
    await master.good(f"sign-in enable {provider.enable_flags}")
    # The client calls again, and has no newer token.
    with pytest.raises(Unauthorized, match="run `orchestra login`"):
        await watching


async def test_the_registry_client_sends_the_renewed_token(master, provider, tmp_path):
    file = str(tmp_path / "login")

    def save(token):
        save_login(file, Login(token, renew_at=time.time() + HOUR))

    save(provider.token("ann", exp=1_700_000_000))
    credentials = Credentials(await master.owner.authorities(), login_file=file)
    session = SimpleNamespace(credentials=credentials, settings=SimpleNamespace(server=master.address))
    async with masters_registry(session) as registry:
        save(provider.token("ann"))
        assert not await registry.repositories()


async def test_a_flood_of_sign_ins_is_limited_and_does_not_delay_renewals(master, provider, monkeypatch):
    own = await master.backend.gate.sign_in.default_provider()
    await own.discovery()
    await provider.update(state="hanging")
    requests_before = provider.requests["/token"]

    async def open_requests():
        await provider.update()
        return provider.requests["/token"] - requests_before

    # A request that timed out would free its connection for the renewal.
    monkeypatch.setattr(fetching, "REQUEST_SECONDS", HOUR)
    own.fetcher._sign_ins.limits = CallerLimits(requests_per_second=5)
    service = sign_in.SignInService(master.backend.gate, list)

    async def finish_from(host):
        CALLER_ADDRESS.set(f"{host}:1")
        attempt = pb.LoginAttempt(issuer=provider.issuer, device_code="a")
        await service.FinishLogin(pb.FinishLoginRequest(attempt=attempt))

    calls = [asyncio.create_task(finish_from(f"host{number}")) for number in range(200)]
    await until(open_requests, lambda count: count == 8)
    calls.append(asyncio.create_task(flows.refresh(own, "a")))
    await until(open_requests, lambda count: count == 9)
    await provider.update(state="down")
    errors = await asyncio.gather(*calls, return_exceptions=True)
    assert {type(each) for each in errors} == {ProviderError, Unavailable, TooManyRequests}
    assert "there are too many sign-in requests at this master: try again in a moment" in map(str, errors)
