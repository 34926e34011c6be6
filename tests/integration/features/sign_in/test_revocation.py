"""`orchestra user revoke` and `user admit` for the users of a real provider."""

import asyncio
import time

import aiohttp
import pytest

from orchestra.base.errors import NotFound, PreconditionFailed, Unauthorized
from orchestra.objects.kinds import SECRET
from orchestra.objects.network.session_keys import SESSION_KEYS_KEY, read_session_keys
from tests.integration.access.secure_master import secure_master
from tests.integration.features.sign_in.test_login import tokens_of
from tests.integration.features.sign_in.test_provider_sessions import CALLBACK, Visitor
from tests.unit.features.ingress.control.ingresses.signing_in import dashboard
from tests.waiting import until

BOB = "bob@example.com"


async def whoami(master, token):
    return (await master.client(await master.bearer(token)).whoami()).name


async def registry_status(master, token):
    headers = {"authorization": aiohttp.encode_basic_auth("bob", token)}
    async with aiohttp.request("GET", f"http://{master.address}/v2/", headers=headers) as response:
        return response.status


async def session_keys(master):
    return read_session_keys(await master.owner.get(SECRET, *SESSION_KEYS_KEY))


async def watch(client, began):
    async for _ in client.watch("configmaps", "default"):
        began.set()


async def test_revoking_ends_all_that_a_user_holds_and_admitting_revives_none_of_it(master, provider):
    await provider.update(redirect_uris=[CALLBACK, "http://localhost"])
    await master.good(f"sign-in enable {provider.enable_flags}")
    await master.good("create rolebinding developers --clusterrole edit --group developers")
    await master.good("create sa robot")
    await master.owner.create(dashboard())
    keys = await until(lambda: session_keys(master), retry_on=NotFound)
    used, unused = [await tokens_of(master.owner, provider, "bob") for _ in range(2)]
    bob = master.client(await master.bearer(used.id_token))
    browser = Visitor(master, provider)
    held = [used.id_token, await browser.sign_in("bob"), await bob.create_token("default", "robot")]
    others = [provider.token("ann"), await Visitor(master, provider).sign_in("ann")]
    for token in (*held, *others):
        await whoami(master, token)
    assert await registry_status(master, used.id_token) == 200
    began = asyncio.Event()
    watching = asyncio.create_task(watch(bob, began))
    await began.wait()

    printed = await master.good(f"user revoke {BOB}")
    assert printed.startswith(f"user/{BOB} revoked\n")
    assert f"orchestra user admit {BOB}" in printed
    with pytest.raises(Unauthorized, match="is revoked"):
        await watching
    # The last is a token that the provider has renewed by itself, and the one before has a new address.
    for token in (*held, provider.token("bob", email="new@example.com"), provider.token("bob")):
        with pytest.raises(Unauthorized, match="revoked"):
            await whoami(master, token)
    assert await registry_status(master, used.id_token) == 401
    with pytest.raises(Unauthorized, match="is revoked"):
        await master.owner.refresh_login(used.refresh_token)
    with pytest.raises(Unauthorized, match="is revoked"):
        await tokens_of(master.owner, provider, "bob")
    status, page = await browser.ask(await browser.callback("bob"))
    assert (status, "is revoked" in page) == (403, True)
    with pytest.raises(PreconditionFailed, match="user admit"):
        await master.owner.create_user(BOB)
    new_keys = await session_keys(master)
    assert (new_keys.proxy_key == keys.proxy_key, new_keys.master_key == keys.master_key) == (False, True)
    for token in others:
        assert await whoami(master, token) == "ann@example.com"
    rows = [line.split() for line in (await master.good("user list --no-headers")).splitlines()]
    assert {row[0]: row[-1] for row in rows} == {"ann@example.com": "active", BOB: "revoked"}
    assert await master.owner.list_credentials() == []

    meanwhile = provider.token("bob")
    assert (await master.good(f"user admit {BOB}")).startswith(f"user/{BOB} admitted\n")
    silently = provider.token("bob", auth_time=int(time.time()) - 600)
    for token in (*held, meanwhile, silently, provider.token("bob", iat=...)):
        with pytest.raises(Unauthorized):
            await whoami(master, token)
    with pytest.raises(Unauthorized, match="before"):
        await master.owner.refresh_login(unused.refresh_token)
    tokens = await tokens_of(master.owner, provider, "bob")
    for _ in range(2):
        tokens = await master.owner.refresh_login(tokens.refresh_token)
    again = master.client(await master.bearer(tokens.id_token))
    assert "robot" in await whoami(master, await again.create_token("default", "robot"))
    assert await whoami(master, await browser.sign_in("bob")) == BOB


async def test_only_a_known_name_is_revoked_and_it_stays_so_after_a_restart(provider, tmp_path):
    renamed = provider.token("bob", email="robert@example.com")
    async with secure_master(tmp_path / "m1") as master:
        await master.good(f"sign-in enable {provider.enable_flags}")
        for token in (provider.token("bob"), renamed, provider.token("bob", email="bob\x1b[2J@example.com")):
            await whoami(master, token)
        for name in ("Bob@example.com", "bob", f"oidc:{BOB}", "bob@exampel.com", f"'{BOB} '"):
            code, out, err = await master.run(f"user revoke {name}")
            assert (code, out, f'did you mean "{BOB}"' in err, "--force" in err) == (1, "", True, True), err
            assert "\x1b" not in err
        for line, why in {
            f"user admit {BOB}": "is not revoked",
            "user admit nobody": "no revoked user",
            "user revoke --force system:node:n1": "cluster's own components",
            "revoke node/n1 --force": "only for users",
        }.items():
            code, out, err = await master.run(line)
            assert (code != 0, out, why in err) == (True, "", True), err
        printed = await master.good(f"user revoke {BOB}")
        assert "user/robert@example.com revoked: it is another name" in printed
        assert r"user/'bob\x1b[2J@example.com' revoked" in printed
        assert "check its spelling" in await master.good("revoke user/ann@example.com --force")

        # A name with stored credentials can be used again, unless a provider's user has it.
        await master.user("ada")
        assert "would still accept one" in await master.good("user revoke ada")
        await master.user("ada")

    async with secure_master(tmp_path / "m1") as master:
        for token in (provider.token("ann"), provider.token("bob", email="third@example.com"), renamed):
            with pytest.raises(Unauthorized, match="is revoked"):
                await whoami(master, token)
