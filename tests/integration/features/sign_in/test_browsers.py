"""Chromium signs in to the published dashboard and to a protected application, through a real provider."""

import re

import pytest
import pytest_asyncio
from playwright.async_api import expect

from orchestra.objects.kinds import SECRET
from scripts.dashboard.browser import PROGRAM
from tests.integration.access.secure_master import typed
from tests.integration.features.dashboard.visits import button, card, go, serious_faults
from tests.integration.features.sign_in.identity_provider import USERS
from tests.integration.features.sign_in.published import expect_text, log_in, published_site
from tests.needs import needs
from tests.waiting import until

pytestmark = [pytest.mark.asyncio(loop_scope="module"), needs(PROGRAM, "haproxy", "node")]


async def diagnosis(site, line):
    _, out, err = await typed(f"--server {site.cluster.server} {line}")
    return " ".join((out + err).split())


@pytest_asyncio.fixture(scope="module", loop_scope="module")
async def site(tmp_path_factory):
    """The application is protected before the cluster has a provider, and is not served meanwhile."""
    async with published_site(tmp_path_factory.mktemp("provider")) as site, site.new_page() as page:
        site.port = await site.deploy_echo()
        await site.run("annotate ingress web orchestra.dev/sign-in='group:admins, user:guest@example.org'")
        await site.until_status(page, site.url("app"), 503)
        for line in ("why ingress/web", "status"):
            await until(
                lambda line=line: diagnosis(site, line), lambda text: "needs a sign-in provider" in text
            )
        await site.run(f"sign-in enable {site.provider.enable_flags}")
        await site.run("create clusterrolebinding admins --clusterrole=cluster-admin --group=admins")
        await site.run("create rolebinding developers --clusterrole=view --group=developers")
        await site.until_status(page, site.url("app"), 302)
        yield site


async def test_publishing_says_what_remains_and_gives_nothing_away(site):
    assert f"The dashboard answers at  {site.dashboard}\n" in site.printed
    assert "The name has to point to" in site.printed
    assert "orchestra sign-in enable --help" in site.printed
    assert f"{site.dashboard}/sign-in/callback" in site.printed
    assert "uses app.home.arpa" in await diagnosis(site, "dashboard publish app.home.arpa")
    assert "without a path" in await diagnosis(site, "dashboard publish https://dash.home.arpa/admin")
    async with site.new_page() as page:
        # The proxy runs on the master's own machine, whose users need no credentials.
        for path, status in {"/api/v1/secrets": 401, "/metrics": 404, "/v2/": 404, "/healthz": 404}.items():
            assert await site.status_of(page, site.dashboard + path) == status, path
        await page.goto(site.dashboard)
        call = """async (path) => {
            const options = {method: "POST", headers: {"content-type": "application/grpc"}, body: new Uint8Array(5)};
            const response = await fetch(path, options);
            return [response.status, response.headers.get("grpc-status")];
        }"""
        assert await page.evaluate(call, "/grpc.health.v1.Health/Check") == [404, None]


async def test_publishing_needs_no_access_to_secrets(site):
    token = (await site.client.create_user("publisher")).token
    await site.run("create clusterrole publisher --verb='*' --resource=ingresses,services")
    await site.run("create clusterrolebinding publisher --clusterrole=publisher --user=publisher")
    printed = await site.run(f"dashboard publish dash.home.arpa --token={token}")
    assert f"{site.dashboard}/sign-in/callback" in printed


async def test_a_link_to_the_published_dashboard_needs_confirmation(site):
    link = (await site.run(f"dashboard --url={site.dashboard}")).strip()
    async with site.new_page() as page:
        await page.goto(link)
        await expect_text(page, "This link signs you in as system:local:")
        assert await page.evaluate("localStorage.length") == 0
        await button(page, "Cancel").click()
        await expect(button(page, "Sign in with 127.0.0.1")).to_be_visible()
        await page.goto(link)
        await button(page, "Continue").click()
        await expect(page.locator(".user")).to_contain_text("system:local:")


async def test_the_dashboard_acts_as_the_providers_user(site):
    async with site.new_page() as page:
        await page.goto(site.dashboard)
        await expect_text(page, "Administrators can also get in while the provider is down")
        assert await serious_faults(page) == []
        await site.open_provider_from_dashboard(page, "#/object/apps/Deployment/default/web/terminal")
        await log_in(page, "ann")
        screen = page.frame_locator("iframe").locator(".xterm-rows")
        await expect(screen).to_contain_text(re.compile("[#$]"))
        await expect_text(page, "ann@example.com")
        # A renewal leaves open streams alone.
        await page.evaluate("async () => (await import('./lib/api.js')).renewSession()")
        await screen.click(force=True)
        await page.keyboard.type("echo $((6 * 7))th\n")
        await expect(screen).to_contain_text("42th")
        await go(page, "object/apps/Deployment/default/web/logs")
        await expect_text(page, "GET / HTTP")
        await go(page, "list/-/ConfigMap?namespace=default")
        await expect_text(page, "kube-root-ca.crt")
        await site.run("create configmap watched")
        await expect_text(page, "watched")

        # After a sign-out the provider asks again, and another user gets other rights.
        async with page.expect_event("load"):
            await button(page, "Sign out").click()
        await site.open_provider_from_dashboard(page, "#/?namespace=default")
        await log_in(page, "bob")
        await expect_text(page, "bob@example.com")
        await expect(card(page, "web")).to_be_visible()
        await go(page, "list/-/Secret?namespace=default")
        await expect_text(page, 'User "bob@example.com" cannot list')

        await site.provider.update(users={name: USERS[name] for name in USERS if name != "bob"})
        try:
            await page.reload()
            await expect(button(page, "Sign in with 127.0.0.1")).to_be_visible()
            await expect_text(page, "session has ended, because the provider has refused")
        finally:
            await site.provider.update(users=USERS)


@pytest.mark.exhaustive
async def test_a_refusal_by_the_provider_or_the_cluster_is_explained(site):
    application = site.url("app")
    async with site.new_page() as page:
        await page.goto(f"{application}/photos?year=2020#june")
        await button(page, "Cancel").click()
        await expect_text(page, "The provider has refused access")
        await page.get_by_role("link", name="again").click()
        await log_in(page, "unverified")
        await expect_text(page, "has not verified the email address")


@pytest.mark.exhaustive
async def test_a_client_with_authelias_defaults_signs_in(site):
    scopes = site.provider.scopes
    await site.provider.update(has_claims_in_token=False, scopes="openid email profile groups")
    try:
        async with site.new_page() as page:
            await site.open_provider_from_dashboard(page)
            await log_in(page, "ann")
            await expect_text(page, "ann@example.com")
            await page.goto(site.url("app"))
            await expect_text(page, "x-orchestra-groups: admins,developers")
    finally:
        await site.provider.update(has_claims_in_token=True, scopes=scopes)


async def test_an_application_admits_only_the_listed_users(site):
    application = site.url("app")
    async with site.new_page() as page:
        await page.goto(application)
        await log_in(page, "bob")
        await expect_text(page, "You are signed in as bob@example.com, and this account may not use")
        await page.get_by_role("link", name="Sign out").click()
        await expect_text(page, "You are signed out")
        await page.goto(f"{application}/photos?year=2020")
        await log_in(page, "ann")
        await expect_text(page, "x-orchestra-user: ann@example.com\nx-orchestra-groups: admins,developers")
        assert page.url == f"{application}/photos?year=2020"
        assert "cookie" not in (await page.inner_text("body")).lower()

        (cookie,) = await page.context.cookies(application)
        await page.goto(site.dashboard)
        call = "async (token) => (await fetch('api/v1/pods', {headers: {authorization: `Bearer ${token}`}})).status"
        assert await page.evaluate(call, cookie["value"]) == 401

        # New keys end every session. The provider still knows the browser, so it is signed in without a form.
        await site.client.delete(SECRET, "kube-system", "orchestra-session-keys")
        await site.until_status(page, application, 302)
        await page.goto(application)
        await expect_text(page, "x-orchestra-user: ann@example.com")


async def test_a_revoked_user_loses_the_application_and_the_others_keep_it(site):
    application = site.url("app")
    async with site.new_page() as guest, site.new_page() as ann:
        for page, login in ((guest, "guest"), (ann, "ann")):
            await page.goto(application)
            await log_in(page, login)
            await expect_text(page, "The application got")
        assert "session keys are replaced" in await site.run("user revoke guest@example.org")
        await site.until_status(guest, application, 302)
        # The provider still knows both browsers.
        await guest.goto(application)
        await expect_text(guest, 'user "guest@example.org" is revoked')
        await ann.goto(application)
        await expect_text(ann, "x-orchestra-user: ann@example.com")


async def test_while_the_provider_is_down_sessions_last_and_administrators_get_in(site):
    async with site.new_page() as ann, site.new_page() as page:
        await ann.goto(site.url("app"))
        await log_in(ann, "ann")
        await expect_text(ann, "The application got")
        await site.open_provider_from_dashboard(ann)
        await expect_text(ann, "ann@example.com")
        await site.provider.update(state="down")
        try:
            async with ann.expect_response("**/sign-in/renew") as renewal:
                await ann.reload()
            assert (await renewal.value).status == 503
            await expect(card(ann, "web")).to_be_visible()
            assert await site.status_of(ann, site.url("app")) == 200
            await page.goto(site.url("app"))
            await expect_text(page, "provider cannot be reached.*\\s*Try app.home.arpa")
            await site.open_provider_from_dashboard(page)
            await expect_text(page, "Administrators can get in without the provider")
            await page.get_by_role("link").click()
            await expect_text(page, f"orchestra dashboard --url={site.dashboard}")
            await page.goto((await site.run(f"dashboard --url={site.dashboard}")).strip())
            await button(page, "Continue").click()
            await expect(card(page, "web")).to_be_visible()
        finally:
            await site.provider.update(state="up")
