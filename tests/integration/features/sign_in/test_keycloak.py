"""The API, the dashboard and a protected application with a real Keycloak, in Chromium."""

import re

import pytest
import pytest_asyncio

from scripts.dashboard.browser import PROGRAM
from tests.integration.access.secure_master import typed
from tests.integration.features.dashboard.visits import button, go
from tests.integration.features.sign_in.keycloak import MANY_GROUPS, keycloak, log_in
from tests.integration.features.sign_in.laptop import Laptop
from tests.integration.features.sign_in.published import expect_text, published_site
from tests.needs import needs

pytestmark = [
    pytest.mark.exhaustive,
    pytest.mark.asyncio(loop_scope="module"),
    needs(PROGRAM, "haproxy", "kubectl", "java", "keycloak"),
]


@pytest_asyncio.fixture(scope="module", loop_scope="module")
async def running_site(tmp_path_factory):
    async with published_site(tmp_path_factory.mktemp("keycloak"), run_provider=keycloak) as site:
        await site.deploy_echo()
        await site.run(f"annotate ingress web orchestra.dev/sign-in='group:admins, group:{MANY_GROUPS[-1]}'")
        await site.run("create clusterrolebinding admins --clusterrole=cluster-admin --group=admins")
        yield site


@pytest_asyncio.fixture(loop_scope="module")
async def site(running_site):
    await enable(running_site)
    return running_site


@pytest_asyncio.fixture(loop_scope="module")
async def page(site):
    async with site.new_page() as page:
        await site.until_status(page, site.url("app"), 302)
        yield page


async def enable(site, flags=""):
    printed = await site.run(f"sign-in enable {site.provider.enable_flags} {flags}")
    site.login_line = re.search(r"orchestra (login \S+ --pin \w+)", printed)[1]


class Browser:
    """Opens the page that `orchestra login` prints. Without a login, it relies on Keycloak's session."""

    def __init__(self, page):
        self._page = page

    async def visit(self, url, login):
        await self._page.goto(url)
        if login:
            await log_in(self._page, login)
        if "user_code=" in url:
            await button(self._page, "Yes").click()
        await expect_text(self._page, "You are signed in|Signing in has failed|Device Login Successful")


@pytest.fixture
def laptop(tmp_path, page):
    return Laptop(tmp_path / "laptop", Browser(page))


async def log_in_command(site, laptop, login, flags="--port 0"):
    said = await laptop.login(f"{site.login_line} {flags}", login)
    assert said.code == 0, said.err
    return said.out


async def expect_application(site, page, login, groups="admins"):
    await page.goto(site.url("app"))
    await expect_text(page, f"x-orchestra-user: {login}@example.com\nx-orchestra-groups: {groups}\n")


async def expect_dashboard(page, login):
    await expect_text(page, f"{login}@example.com")
    await go(page, "list/-/ConfigMap?namespace=default")
    await expect_text(page, "kube-root-ca.crt")


async def test_a_login_also_signs_in_to_the_dashboard_and_the_application(site, page, laptop):
    assert 'Signed in as "ann@example.com", in the groups admins.' in await log_in_command(
        site, laptop, "ann"
    )
    await site.open_provider_from_dashboard(page)
    await expect_dashboard(page, "ann")
    await expect_application(site, page, "ann")

    # The command has an offline token, which outlasts the browser's session.
    await page.goto(f"{site.provider.issuer}/protocol/openid-connect/logout")
    await button(page, "Logout").click()
    await expect_text(page, "You are logged out")
    assert (await laptop.orchestra("config kubeconfig")).code == 0
    laptop.let_token_expire()
    assert "ann@example.com" in await laptop.shell.good("auth whoami")
    assert (await laptop.orchestra("logout")).err == ""


async def test_the_dashboard_also_signs_in_to_the_application_and_a_device(site, page, laptop):
    await site.open_provider_from_dashboard(page)
    await log_in(page, "ann")
    await expect_dashboard(page, "ann")
    async with page.expect_response("**/sign-in/renew") as renewal:
        await page.evaluate("async () => (await import('./lib/api.js')).renewSession()")
    assert (await renewal.value).status == 204
    await log_in_command(site, laptop, "", "--device")
    await expect_application(site, page, "ann")
    laptop.let_token_expire()
    assert "ann@example.com" in (await laptop.orchestra("auth whoami")).out


@pytest.mark.parametrize("are_groups_in_token", [True, False])
async def test_a_user_with_300_groups(site, page, laptop, are_groups_in_token):
    if not are_groups_in_token:
        await enable(site, f"--client-id {site.provider.USER_INFO_CLIENT_ID}")
    assert " and 291 more." in await log_in_command(site, laptop, "busy")
    assert (await laptop.orchestra("config kubeconfig")).code == 0
    laptop.let_token_expire()
    assert MANY_GROUPS[-1] in await laptop.shell.good("auth whoami")
    await laptop.shell.good("exec deploy/web -- true")
    await site.open_provider_from_dashboard(page)
    await expect_dashboard(page, "busy")
    await expect_application(site, page, "busy", f"{MANY_GROUPS[-1]},admins")


async def test_an_unverified_address_needs_the_setting(site, page, laptop):
    said = await laptop.login(f"{site.login_line} --port 0", "unverified")
    assert "add --allow-unverified-email to `orchestra sign-in enable`" in said.err
    await page.goto(site.url("app"))
    await expect_text(page, "add --allow-unverified-email")
    await enable(site, "--allow-unverified-email")
    await log_in_command(site, laptop, "")
    await expect_application(site, page, "unverified")


async def test_a_wrong_secret_is_noticed(site, page, tmp_path):
    (tmp_path / "wrong").write_text("wrong")
    sign_in = f"--server {site.cluster.server} sign-in"
    flags = f"--client-secret-file {tmp_path}/wrong"
    assert "No problem found" in await site.run("sign-in status")
    code, _, err = await typed(f"{sign_in} enable {site.provider.enable_flags} {flags}")
    assert code == 1
    assert "does not accept its secret" in err

    await enable(site, f"{flags} --force")
    code, out, _ = await typed(f"{sign_in} status")
    assert code == 1
    assert "does not accept its secret" in out
    await site.open_provider_from_dashboard(page)
    await log_in(page, "ann")
    await expect_text(page, "The provider does not accept the cluster's client ID or secret")


async def test_a_revoked_user_is_refused_everywhere_until_she_is_admitted(site, page, laptop):
    await log_in_command(site, laptop, "leaver")
    await expect_application(site, page, "leaver")
    await site.open_provider_from_dashboard(page)
    await expect_dashboard(page, "leaver")
    revoked_login = laptop.login_file.read_text()

    await site.run("user revoke leaver@example.com")
    await expect_text(page, "Sign in with 127.0.0.1")
    assert "revoked" in (await laptop.orchestra("get secrets")).err
    laptop.let_token_expire()
    assert "revoked" in (await laptop.orchestra("get secrets")).err
    assert "revoked" in (await laptop.login("login --port 0", "")).err
    await site.open_provider_from_dashboard(page)
    await expect_text(page, "Signing in has failed.*revoked")
    await site.until_status(page, site.url("app"), 302)
    await page.goto(site.url("app"))
    await expect_text(page, "Signing in has failed.*revoked")

    # Keycloak still has her session and her offline token, and neither gets her in again.
    await site.run("user admit leaver@example.com")
    assert "sign out at the provider" in (await laptop.login("login --port 0", "")).err
    laptop.login_file.write_text(revoked_login)
    assert "before being admitted again" in (await laptop.orchestra("get secrets")).err
    laptop.let_token_expire()
    assert "before" in (await laptop.orchestra("get secrets")).err

    await page.context.clear_cookies()
    await log_in_command(site, laptop, "leaver")
    assert (await laptop.orchestra("get secrets")).code == 0
    await expect_application(site, page, "leaver")
