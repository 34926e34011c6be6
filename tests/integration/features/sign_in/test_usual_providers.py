"""The defaults of providers that the tests cannot run, imitated with npm's oidc-provider."""

import base64
import json
from urllib.parse import parse_qsl, urlsplit

import aiohttp
import pytest

from orchestra.base.errors import Unauthorized, Unavailable
from orchestra.features.dashboard.api.sign_in import endpoints as named_groups
from orchestra.features.sign_in.model import tickets
from tests.integration.features.sign_in.identity_provider import USERS

REDIRECT_URI = "http://localhost:8000"
DISCOVERY = "/.well-known/openid-configuration"


async def log_in(master, provider, login="bob"):
    """Makes the calls of `orchestra login`. Returns the tokens, and the query of each visit to the provider."""
    attempt = await master.owner.begin_login(REDIRECT_URI, follows_attempts=True)
    visits = []
    while True:
        visits.append(dict(parse_qsl(urlsplit(attempt.url).query)))
        redirect = await provider.visit(attempt.url, login, stop_at=REDIRECT_URI)
        query = dict(parse_qsl(urlsplit(redirect).query))
        tokens = await master.owner.finish_login(
            attempt, query.get("code", ""), has_invalid_scope=query.get("error") == "invalid_scope"
        )
        if not tokens.HasField("next_attempt"):
            return tokens, visits
        attempt = tokens.next_attempt


async def log_in_device(master, provider):
    attempt = await master.owner.begin_login()
    await provider.visit(attempt.url, "bob")
    return await master.owner.finish_login(attempt)


async def user_of(master, token):
    user = await master.client(await master.bearer(token)).whoami()
    return [user.name, *user.groups[:-1]]


async def test_claims_that_only_user_info_has(master, provider):
    """Authelia and Zitadel."""
    await provider.update(has_claims_in_token=False)
    await master.good(f"sign-in enable {provider.enable_flags}")
    tokens = await log_in_device(master, provider)
    for _ in range(3):
        assert await user_of(master, tokens.id_token) == ["bob@example.com", "developers"]
    await provider.update(users=USERS | {"bob": USERS["bob"] | {"groups": ["testers"]}})
    assert provider.requests["/me"] == 1
    renewed = await master.owner.refresh_login(tokens.refresh_token)
    assert await user_of(master, renewed.id_token) == ["bob@example.com", "testers"]
    with pytest.raises(Unauthorized, match="--allow-unverified-email"):
        await log_in(master, provider, "unverified")

    id_token, claims, signature = tokens.id_token.split("~")
    changed = base64.urlsafe_b64encode(b'{"email":"ann@example.com"}').decode()
    for token in (
        f"{id_token}~{changed}~{signature}",
        f"{provider.token('guest')}~{claims}~{signature}",
        f"{id_token}~{claims}",
        f"{id_token}~",
    ):
        with pytest.raises(Unauthorized, match="none of the cluster's current keys"):
            await user_of(master, token)
    with pytest.raises(Unauthorized, match=r'no claim "email".*--username-claim'):
        await user_of(master, id_token)

    await master.owner.rotate_authority()
    assert await user_of(master, tokens.id_token)
    await master.owner.rotate_authority(finish=True)
    with pytest.raises(Unauthorized, match="none of the cluster's current keys"):
        await user_of(master, tokens.id_token)

    await master.good(f"sign-in enable {provider.enable_flags} --allow-unverified-email")
    tokens, _ = await log_in(master, provider, "unverified")
    assert await user_of(master, tokens.id_token) == ["unverified@example.com", "admins"]


async def test_user_info_of_another_user_is_not_used(master, provider):
    documents = {"/me": json.dumps({"sub": "ann", **USERS["ann"]})}
    await provider.update(has_claims_in_token=False, documents=documents)
    await master.good(f"sign-in enable {provider.enable_flags}")
    with pytest.raises(Unavailable, match="does not work"):
        await log_in(master, provider)
    # If only the groups are missing, the user signs in without them.
    await master.good(f"sign-in enable {provider.enable_flags} --username-claim sub --username-prefix -")
    tokens, _ = await log_in(master, provider)
    assert await user_of(master, tokens.id_token) == ["bob"]


async def test_a_client_whose_secret_has_to_be_in_the_form(master, provider):
    await provider.update(refuses_basic=True)
    await master.good(f"sign-in enable {provider.enable_flags}")
    tokens, _ = await log_in(master, provider)
    await provider.update()
    requests_before = provider.requests["/token"]
    renewed = await master.owner.refresh_login(tokens.refresh_token)
    await provider.update()
    assert provider.requests["/token"] == requests_before + 1
    assert await master.owner.logout(renewed.refresh_token)


async def test_consent_is_asked_for_only_if_no_refresh_token_came(master, provider):
    await master.good(f"sign-in enable {provider.enable_flags}")
    tokens, visits = await log_in(master, provider)
    assert [each.get("prompt") for each in visits] == [None, "consent"]
    assert tokens.refresh_token
    await provider.update()
    assert "/me" not in provider.requests


@pytest.mark.parametrize(
    ("refused", "groups", "is_renewable"), [("offline_access", ["developers"], False), ("groups", [], True)]
)
async def test_a_scope_that_the_client_may_not_request(master, provider, refused, groups, is_renewable):
    await provider.update(scopes=" ".join(each for each in provider.scopes.split() if each != refused))
    await master.good(f"sign-in enable {provider.enable_flags}")
    for tokens in ((await log_in(master, provider))[0], await log_in_device(master, provider)):
        assert await user_of(master, tokens.id_token) == ["bob@example.com", *groups]
        assert bool(tokens.refresh_token) == is_renewable
    await master.good(f"sign-in enable {provider.enable_flags} --scopes email,{refused}")
    with pytest.raises(Unauthorized, match="does not allow the scopes"):
        await log_in(master, provider)


async def test_entra_ids_groups_overage_is_explained(master, provider):
    discovery = {"issuer": provider.issuer, "jwks_uri": f"{provider.issuer}/jwks", "cloud_instance_name": "a"}
    await provider.update(documents={DISCOVERY: json.dumps(discovery)})
    await master.good(f"sign-in enable {provider.enable_flags}")
    sources = {"src1": {"endpoint": f"{provider.issuer}/graph"}}
    token = provider.token("ann", groups=..., _claim_names={"groups": "src1"}, _claim_sources=sources)
    with pytest.raises(Unauthorized, match=r"groups overage.*assigned to the application"):
        await user_of(master, token)
    await provider.update()
    assert "/graph" not in provider.requests


async def test_a_token_with_999_groups_fits_into_a_request_of_http_1(master, provider):
    await master.good(f"sign-in enable {provider.enable_flags}")
    token = provider.token("ann", groups=[f"{number:036}" for number in range(999)])
    headers = {"authorization": f"Bearer {token}"}
    async with aiohttp.request("GET", f"http://{master.address}/api", headers=headers) as response:
        assert response.status == 200


async def test_a_cookie_gets_the_groups_that_routes_name_and_first_those_of_its_host(
    master, tmp_path, monkeypatch
):
    """Entra ID sends up to 200 groups, of which 75 fit."""
    monkeypatch.setattr(named_groups, "_PAGE_SIZE", 2)
    groups = [f"{number:036}" for number in range(200)]
    crowd = ",".join(f"group:{each}" for each in groups[:100])
    for name, host, admitted in (
        ("a", "other.org", crowd),
        ("b", "app.home.org", "invalid"),
        ("c", "app.home.org", f"group:{groups[150]},group:strangers"),
        ("d", "*.home.org", f"group:{groups[160]}"),
    ):
        await master.run(
            f"create ingress {name} --rule {host}/{name}=web:80 --annotation orchestra.dev/sign-in={admitted}"
        )
    route = {
        "apiVersion": "gateway.networking.k8s.io/v1",
        "kind": "HTTPRoute",
        "metadata": {"name": "e", "annotations": {"orchestra.dev/sign-in": f"group:{groups[170]}"}},
        "spec": {},
    }
    (tmp_path / "route.json").write_text(json.dumps(route))
    await master.good(f"apply -f {tmp_path}/route.json")

    named = await named_groups.named_groups(master.backend.gate.authorizer._objects, "app.home.org", groups)
    assert named == [groups[150], groups[160], *groups[:100], groups[170]]
    request = tickets.SignInRequest("app.home.org", "", "/")
    for user in ("a" * length for length in range(1, 40)):
        fitting = tickets.fitting_groups(user, named)
        assert fitting[:75] == named[:75]
        tickets.ticket_url(b"key", request, user, fitting, 2_000_000_000)


async def test_authentik_without_a_signing_key_is_explained(master, provider):
    await provider.update(documents={"/jwks": "{}"})
    _, _, err = await master.run(f"sign-in enable {provider.enable_flags}")
    assert "choose a signing key" in err
