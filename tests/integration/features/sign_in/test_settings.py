"""The ways to configure sign-in, who may change them, and what happens while the provider is down."""

import asyncio
import hashlib
import json
import time

import pytest

from orchestra.aio.prometheus import Metrics
from orchestra.base.errors import Forbidden, Unauthorized
from orchestra.client import Credentials
from orchestra.features.sign_in.model.dashboard import DASHBOARD_KEY, URL_ANNOTATION
from orchestra.objects.kinds import CONFIG_MAP
from orchestra.pb.trust_v1_pb2 import SignInSetting
from orchestra.security.access.oidc.provider import FETCH_INTERVAL_SECONDS, KEYS_FRESH_SECONDS
from tests.integration.access.secure_master import files_with, secure_master, typed
from tests.integration.clusters import PATIENT, cluster_of, patient_client
from tests.integration.features.sign_in.identity_provider import CLIENT_ID, CLIENT_SECRET, new_key
from tests.integration.features.sign_in.verdict_cases import HEADER, flags
from tests.manual_clock import ManualClock
from tests.waiting import until

DISCOVERY = "/.well-known/openid-configuration"


async def user_of(address, authorities, token):
    """Returns the name and the groups that a new connection gets for a token, or the refusal's message."""
    async with patient_client(address, credentials=Credentials(authorities, token=token)) as client:
        try:
            user = await client.whoami()
        except Unauthorized as error:
            return error.message
    return [user.name, *user.groups]


async def verdict(master, token):
    return await user_of(master.address, await master.owner.authorities(), token)


async def test_enable_status_and_disable(master, provider, tmp_path):
    assert (await master.good("sign-in status")).startswith("Sign-in is off.")
    await master.good(f"sign-in enable {provider.enable_flags} --groups-prefix team:")
    assert await verdict(master, provider.token("bob")) == [
        "bob@example.com",
        "team:developers",
        "system:authenticated",
    ]
    namespace, name = DASHBOARD_KEY
    await master.good(
        f"create ingress {name} -n {namespace} --rule dash.example.com/=a:80 --annotation {URL_ANNOTATION}=https://dash.example.com"
    )
    status = await master.good("sign-in status")
    assert "  https://dash.example.com/sign-in/callback\n" in status
    for text in (
        provider.issuer,
        "  http://localhost:8000\n",
        f"orchestra login {master.address} --pin ",
        "No problem found",
    ):
        assert text in status
    assert files_with(tmp_path / "m1", CLIENT_SECRET.encode()) == []
    # The secret is still readable after its key has been replaced.
    await master.owner.rotate_secret_key()
    assert "No problem found" in await master.good("sign-in status")

    expired = await verdict(master, provider.token("bob", exp=1_700_000_000))
    assert (
        expired
        == 'the sign-in token of "bob@example.com" expired at 2023-11-14 22:13:20 UTC: run `orchestra login`'
    )
    assert (await master.owner.review_token(provider.token("bob"))).name == "bob@example.com"
    with pytest.raises(Unauthorized, match="audience"):
        await master.owner.review_token(provider.token("bob"), "vault")

    await master.good("create rolebinding team --clusterrole view --group team:developers")
    expiry = int(time.time()) + 1800
    bob = master.client(await master.bearer(provider.token("bob", exp=expiry)))
    # A session of `orchestra dashboard` does not outlast the token.
    session = await bob.create_session()
    assert master.backend.gate.credential_cache.by_id[session.id].session.ends_seconds == expiry

    async def watch():
        async for _ in bob.watch(CONFIG_MAP, "default"):
            pass

    streams = master.backend.gate.streams
    streams_before = len(streams)
    watching = asyncio.create_task(watch())
    await until(lambda: len(streams) > streams_before)
    assert (await master.good("sign-in disable")).startswith("Sign-in is disabled.")
    with pytest.raises(Unauthorized):
        await watching
    with pytest.raises(Unauthorized):
        await bob.whoami()


async def test_the_fetches_of_keys_have_metrics(master, provider):
    await master.good(f"sign-in enable {provider.enable_flags}")
    await verdict(master, provider.token("bob"))
    metrics = Metrics()
    master.backend.gate.sign_in.add_metrics(metrics)
    issuer = f'jwt_issuer_hash="sha256:{hashlib.sha256(provider.issuer.encode()).hexdigest()}"'
    fetched, key_set = (line for line in metrics.text().splitlines() if issuer in line)
    assert "jwks_fetch_last_timestamp_seconds{" in fetched
    assert 'result="success"' in fetched
    assert "jwks_fetch_last_key_set_info" in key_set


async def test_the_provider_cannot_name_system_users_and_only_administrators_choose_it(master, provider):
    await master.good(f"sign-in enable {provider.enable_flags}")
    token = provider.token("ann", groups=["system:masters", "system:nodes", "a"])
    assert await verdict(master, token) == ["ann@example.com", "a", "system:authenticated"]
    assert "is reserved" in await verdict(
        master, provider.token("ann", email="system:serviceaccount:kube-system:a")
    )

    operator = master.client(await master.user("operator"))
    await master.good("create clusterrolebinding operator --clusterrole admin --user operator")
    with pytest.raises(Forbidden):
        await operator.enable_sign_in(
            SignInSetting(issuer=provider.issuer, client_id="a", username_claim="sub")
        )
    with pytest.raises(Forbidden):
        await operator.disable_sign_in()


async def test_enable_refuses_settings_that_cannot_work(master, provider, tmp_path):
    (tmp_path / "wrong").write_text("wrong")
    good = provider.enable_flags
    for line, error in {
        f"{good} --issuer http://127.0.0.1": '--issuer: Invalid value: "http://127.0.0.1": URL scheme must be https',
        f"{good} --issuer {provider.issuer}/": f"the provider calls itself '{provider.issuer}'",
        f"{good} --issuer {provider.issuer}/realm": f"/realm{DISCOVERY} answered with status 404",
        f"{good} --ca-file=": "certificate signed by unknown authority (no CA file is configured",
        f"{good} --ca-file {tmp_path}/wrong": "--ca-file: Invalid value",
        f"{good} --client-secret-file {tmp_path}/wrong": "does not accept its secret: invalid_client",
        f"{good} --client-secret-file=": "does not accept it without a client secret",
        f"{good} --client-id unknown": "does not know the client",
        f"{good} --groups-prefix system:": "are reserved",
        f"{good} --scopes 'email groups'": "separate scopes with commas",
        f"{good} --required-claim hd": "CLAIM=VALUE",
        f"--issuer {provider.issuer}": "--client-id are required",
    }.items():
        code, _, err = await master.run(f"sign-in enable {line}")
        assert code != 0, line
        assert error in err
    assert not (await master.owner.sign_in_status()).providers

    await master.good(f"sign-in enable {good} --client-secret-file {tmp_path}/wrong --force")
    code, out, _ = await master.run("sign-in status")
    assert code == 1
    assert "does not accept its secret" in out


async def test_administrators_get_in_while_the_provider_hangs(tmp_path, provider):
    await provider.update(state="hanging")
    async with secure_master(tmp_path / "m1", *flags(provider)) as master:
        admin = master.client(await master.user("admin", groups=["system:masters"]))
        waiting = [asyncio.create_task(verdict(master, provider.token("ann", jti=str(n)))) for n in range(10)]

        async def discovery_requests():
            await provider.update()
            return provider.requests.get(DISCOVERY, 0)

        await until(discovery_requests)
        assert (await admin.whoami()).name == "admin"
        assert not any(each.done() for each in waiting)
        # All callers share one fetch.
        assert await discovery_requests() == 1

        await provider.update(state="down")
        for refusal in await asyncio.gather(*waiting):
            assert "the sign-in token cannot be checked" in refusal
            assert provider.issuer not in refusal
        code, out, _ = await master.run("doctor")
        assert code == 1
        assert f"cannot use the sign-in provider {provider.issuer}" in " ".join(out.split())
        code, out, _ = await master.run("sign-in status")
        assert code == 1
        assert "connection refused" in out

        await provider.update(state="up")
        assert (await verdict(master, provider.token("ann")))[0] == "ann@example.com"


async def test_cached_keys_outlast_an_outage_and_a_withdrawn_key_is_dropped(master, provider):
    clock = master.backend.gate.sign_in.clock = ManualClock(time.time_ns())
    await master.good(f"sign-in enable {provider.enable_flags}")
    token = provider.token("ann")
    connected = master.client(await master.bearer(token))
    await connected.whoami()
    await provider.update(state="down")
    clock.advance(KEYS_FRESH_SECONDS + 1)
    assert (await master.owner.sign_in_status()).providers[0].problem
    assert (await verdict(master, token))[0] == "ann@example.com"

    # No token of the new key arrives, so only the age of the cached keys causes a fetch.
    await provider.update(state="up", keys=[new_key("second")])
    clock.advance(FETCH_INTERVAL_SECONDS)
    await until(lambda: verdict(master, token), lambda found: "none of the provider's current keys" in found)
    with pytest.raises(Unauthorized):
        await connected.whoami()


def write_configuration(file, provider, prefix, **fields):
    issuer = {"url": provider.issuer, "audiences": [CLIENT_ID], "certificateAuthority": provider.ca_pem}
    entry = {"issuer": issuer, "claimMappings": {"username": {"claim": "sub", "prefix": prefix}}}
    new = file.with_suffix(".new")
    new.write_text(json.dumps(HEADER | {"jwt": [entry]} | fields))
    new.replace(file)


async def test_the_file_is_reloaded_unless_it_is_invalid(tmp_path, provider, caplog):
    file = tmp_path / "authentication.yaml"
    write_configuration(file, provider, "one:")
    token = provider.token("ann")
    async with secure_master(tmp_path / "m1", f"--authentication-config={file}") as master:
        connected = master.client(await master.bearer(token))
        assert (await connected.whoami()).name == "one:ann"
        write_configuration(file, provider, "two:")
        await until(connected.whoami, lambda user: user.name == "two:ann")
        write_configuration(file, provider, "three:", anonymous={"enabled": True})
        await until(lambda: "--authentication-config is wrong" in caplog.text)
        assert (await verdict(master, token))[0] == "two:ann"
        # Not even a master's own settings let a provider name the users that need no credentials.
        write_configuration(file, provider, "system:local:")
        await until(lambda: verdict(master, token), lambda found: "is reserved" in found)


@pytest.mark.exhaustive
@pytest.mark.parametrize("masters", [1, 3])
async def test_every_master_follows_the_settings(tmp_path, provider, masters):
    file = tmp_path / "authentication.yaml"
    file.write_text(json.dumps(HEADER))
    master_flags = [PATIENT, f"--authentication-config={file}"]
    async with cluster_of(0, masters=masters, master_flags=master_flags, keep=False) as (_, client):
        authorities = await client.authorities()
        token = provider.token("ann")
        addresses = client.target.split(",")

        async def names():
            found = await asyncio.gather(*(user_of(each, authorities, token) for each in addresses))
            return {each[0] if isinstance(each, list) else "refused" for each in found}

        code, _, err = await typed(f"--server {client.target} sign-in enable {provider.enable_flags}")
        assert (code, err) == (0, "")
        assert await names() == {"ann@example.com"}
        await typed(
            f"--server {client.target} create clusterrolebinding a --clusterrole cluster-admin --group 0"
        )
        # The leader makes the default roles after it has started.
        admin = provider.token("ann", groups=["0"])
        await until(
            lambda: typed(f"--server {client.target} --token {admin} top nodes"), lambda said: not said[0]
        )
        # Followers pass this call on to the leader, with the user's groups.
        for count, refusals in ((900, 0), (1100, masters - 1)):
            crowded = provider.token("ann", groups=list(map(str, range(count))))
            said = [await typed(f"--server {each} --token {crowded} top nodes") for each in addresses]
            assert ["send fewer" in err for code, _, err in said if code] == [True] * refusals, said
        code, out, _ = await typed(f"--server {client.target} sign-in status")
        assert code == 0
        assert out.partition("checked from ")[2].partition(")")[0].count(",") == masters - 1
        write_configuration(file, provider, "file:")
        await until(names, lambda found: found == {"file:ann"})
        file.write_text(json.dumps(HEADER))
        await client.disable_sign_in()
        await until(names, lambda found: found == {"refused"})
