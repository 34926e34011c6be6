"""One command signs a browser in, and nobody else gains anything by it."""

import asyncio
import os
import re
import signal
import stat
import subprocess

import aiohttp
import pytest
from aiohttp import web
from playwright.async_api import Error as PageError
from playwright.async_api import expect

from orchestra.hosts.local.addresses import free_ports
from scripts.dashboard.browser import link_to
from tests.integration.clusters import PATIENT
from tests.integration.features.dashboard.visits import (
    MARKS,
    button,
    card,
    command,
    go,
    site_of,
    verdict,
    workload,
)
from tests.needs import needs, needs_root
from tests.waiting import until

pytestmark = [*MARKS, pytest.mark.batch("dashboard")]
TOKEN = "Object.entries(localStorage).find(([key]) => key.startsWith('orchestra-token'))[1]"


async def status_of(url, token="", **options):
    headers = {"authorization": f"Bearer {token}"} if token else {}
    async with (
        aiohttp.ClientSession(headers=headers) as http,
        http.request(options.pop("method", "GET"), url, **options) as response,
    ):
        return response.status


async def test_the_command_leads_a_user_to_a_working_master_and_its_end_signs_out(browser, tmp_path):
    async with site_of(browser, 1, masters=3, keep=False) as site:
        context = tmp_path / "ada.yaml"
        context.write_text(await site.run("user create ada"))
        await site.run("create rolebinding ada --clusterrole view --user ada")
        await site.apply("default", workload("web"))
        async with (
            command("dashboard", ORCHESTRA_CONFIG=str(context)) as (process, link),
            site.visit(link=link) as page,
        ):
            await expect(page.locator(".user")).to_contain_text("ada")
            await expect(card(page, "web")).to_contain_text("1 of 1 ready")
            assert page.url.endswith("/dashboard/#/?namespace=default")
            token = await page.evaluate(TOKEN)

            site.cluster.kill(site.cluster.masters["m1"])
            await site.run("scale deploy/web --replicas=2")
            await expect(card(page, "web")).to_contain_text("2 of 2 ready")

            pods = f"http://{site.cluster.servers['m2']}/api/v1/namespaces/default/pods"
            assert await status_of(pods, token) == 200
            process.send_signal(signal.SIGTERM)
            await process.wait()
            await until(lambda: status_of(pods, token), lambda status: status == 401)


async def test_the_viewer_of_one_namespace_begins_there(site, tmp_path):
    async with site.namespace(workload("web")) as namespace:
        context = tmp_path / "viewer.yaml"
        context.write_text(await site.run(f"user create {namespace}"))
        await site.run(f"create rolebinding viewer --clusterrole view --user {namespace} -n {namespace}")
        async with (
            command("dashboard", ORCHESTRA_CONFIG=str(context)) as (_, link),
            site.visit(link=link) as page,
        ):
            await expect(card(page, "web")).to_be_visible()
            await expect(page.get_by_role("option")).to_have_text(["All namespaces", namespace])
            await expect(page.get_by_label("Namespace")).to_have_value(namespace)


async def test_the_line_of_up_opens_the_page(site):
    async with command("up", "--agents=1", "--port=0") as (_, link), site.visit(link=link) as page:
        await expect(card(page, "n1")).to_contain_text("Ready")


@needs_root
@needs("curl")
async def test_other_users_of_the_machine_gain_nothing_by_the_command(site, tmp_path):
    browser, opened = tmp_path / "browser", tmp_path / "opened"
    browser.write_text(f'#!/bin/sh\necho "$1" > {opened}.new; mv {opened}.new {opened}\n')
    browser.chmod(0o755)

    async def as_nobody(*words):
        curl = await asyncio.create_subprocess_exec(
            "curl", "-sS", "--noproxy", "*", *words, user=65534, stdout=subprocess.PIPE
        )
        return (await curl.communicate())[0].decode()

    async with command("dashboard", f"--server={site.master}", BROWSER=str(browser), HOME=str(tmp_path)) as (
        _,
        link,
    ):
        # Every user can read the arguments of a browser.
        address = (await until(opened.read_text, retry_on=FileNotFoundError)).strip()
        origin, _, code = link.partition("/dashboard/#code=")
        assert address.startswith(f"file://{tmp_path}/")
        assert code not in address
        assert stat.S_IMODE(os.stat(address.removeprefix("file://")).st_mode) == 0o600
        for path in ("dashboard/api/v1/secrets", "dashboard/insight/v1/overview", "v2/_catalog"):
            assert await as_nobody("-o", "/dev/null", "-w", "%{http_code}", f"{origin}/{path}") == "401"
        async with site.visit(link=link, through=address) as page:
            await expect(page.locator(".user")).to_contain_text("system:local:")
    assert not list(tmp_path.glob("*.html"))


async def test_a_link_works_once_and_no_token_stands_in_an_address(site):
    link, addresses = await link_to(site.master, site.client), []
    code = link.partition("#code=")[2]
    assert await status_of(f"http://{site.master}/api", code) == 401
    async with site.visit(link=link) as page:
        page.on("request", lambda request: addresses.append(request.url))
        page.on("websocket", lambda socket: addresses.append(socket.url))
        await page.reload()
        await go(page, "list/-/Node")
        await expect(page.get_by_role("link", name="n1")).to_be_visible()
        secret = (await page.evaluate(TOKEN)).partition(".")[2]
        assert [each for each in (page.url, *addresses) if secret in each or code in each] == []
        assert await page.context.cookies() == []
        async with site.visit(link=link) as second:
            await expect(second.get_by_role("alert")).to_contain_text(
                "This link has been used or has expired"
            )
        token = await page.evaluate(TOKEN)
        await button(page, "Sign out").click()
        await expect(page.get_by_role("heading", name="Sign in")).to_be_visible()
        assert await status_of(f"http://{site.master}/api", token) == 401


@pytest.mark.exhaustive
async def test_a_link_of_another_user_replaces_a_session_only_after_confirmation(site):
    async with site.user("view", "default") as other, site.visit("kinds") as page:
        name = (await other.whoami()).name
        token = await page.evaluate(TOKEN)
        link = await link_to(site.master, other, "default")
        await page.goto(link)
        await expect(page.get_by_role("main")).to_contain_text(
            f"signs you in as {name}.That replaces your session as system:local:"
        )
        await button(page, "Cancel").click()
        await expect(page.locator(".user")).to_contain_text("system:local:")
        assert await page.evaluate(TOKEN) == token

        await page.goto(link)
        await button(page, "Continue").click()
        await expect(page.locator(".user")).to_contain_text(name)
        # A further link of the same user needs no confirmation.
        token = await page.evaluate(TOKEN)
        await page.goto(await link_to(site.master, other, "default"))
        await until(lambda: page.evaluate(TOKEN), lambda new: new != token, retry_on=PageError)


async def test_a_revoked_user_is_signed_out_and_a_pasted_token_signs_in(site):
    async with (
        site.namespace() as namespace,
        site.user("view", namespace) as user,
        site.visit(client=user) as page,
    ):
        await site.run(f"user revoke {(await user.whoami()).name}")
        await expect(page.get_by_role("alert")).to_contain_text("Your access was revoked")
        await expect(page.get_by_role("main")).not_to_contain_text("join")
        await page.get_by_text("Use a token instead").click()
        await page.get_by_label("Token").fill(await site.run(f"create token default -n {namespace}"))
        await button(page, "Sign in").click()
        await expect(page.locator(".user")).to_contain_text(f"system:serviceaccount:{namespace}:default")


async def test_another_site_can_neither_call_with_the_session_nor_frame_the_page(site):
    async def page_of_a_stranger(request):
        return web.Response(
            text=f'<iframe src="http://{site.master}/dashboard/"></iframe>', content_type="text/html"
        )

    runner, (port,) = web.ServerRunner(web.Server(page_of_a_stranger)), free_ports(1)
    await runner.setup()
    await web.TCPSite(runner, "127.0.0.1", port).start()
    async with await site.browser.new_context() as context:
        page = await context.new_page()
        await page.goto(await link_to(site.master, site.client))
        await expect(card(page, "n1")).to_be_visible()
        await page.goto(f"http://127.0.0.1:{port}/")
        await expect(page.frame_locator("iframe").locator("#app")).to_have_count(0)
        assert await page.evaluate("localStorage.length") == 0
        async with page.expect_response(re.compile("/namespaces$")) as answer:
            await page.evaluate(
                "(url) => fetch(url, {method: 'POST', mode: 'no-cors', credentials: 'include', body: '{}'}).catch(() => {})",
                f"http://{site.master}/dashboard/api/v1/namespaces",
            )
        assert (await answer.value).status == 401
        opens = "(url) => new Promise((done) => Object.assign(new WebSocket(url), {onopen: () => done(true), onerror: () => done(false)}))"
        assert not await page.evaluate(opens, f"ws://{site.master}/dashboard/insight/v1/overview")
    await runner.cleanup()


async def test_markup_stays_text_under_a_strict_policy(site):
    markup = '<img src=x onerror="window.owned=1"><script>window.owned=1</script>'
    loud = workload("loud", f"echo '{markup}'; echo '{markup}' > /dev/termination-log; exit 1")
    loud["metadata"]["annotations"] = {"note": markup}
    role = {
        "apiVersion": "rbac.authorization.k8s.io/v1",
        "kind": "Role",
        "metadata": {"name": '<img src=x>"?#'},
    }
    async with site.namespace(loud, role) as namespace, site.visit(namespace=namespace) as page:
        for address in (
            f"object/apps/Deployment/{namespace}/loud{tab}" for tab in ("", "/logs", "/manifest")
        ):
            await go(page, address)
            holder = page.get_by_role("textbox", name="Manifest") if address.endswith("manifest") else None
            await (
                expect(holder).to_contain_text("<img")
                if holder
                else expect(page.get_by_text(markup).first).to_be_visible()
            )
        await go(page, f"list/rbac.authorization.k8s.io/Role?namespace={namespace}")
        await page.get_by_role("link", name="<img src=x>").click()
        await expect(page.locator(".details")).to_be_visible()
        await expect(page.get_by_role("heading", level=1)).to_have_text(role["metadata"]["name"])
        await go(page, f"history?namespace={namespace}")
        await expect(page.get_by_text("created Role <img src=x>")).to_be_visible()
        assert await page.evaluate(
            "[window.owned, document.querySelectorAll('main img, main script').length]"
        ) == [None, 0]
        policy = (await page.request.get(f"http://{site.master}/dashboard/")).headers[
            "content-security-policy"
        ]
        assert "default-src 'none'" in policy
        assert "require-trusted-types-for 'script'" in policy
        assert "unsafe" not in policy


@needs("nginx", "openssl")
async def test_the_page_works_below_a_path_of_a_reverse_proxy(site, tmp_path):
    (port,) = free_ports(1)
    (tmp_path / "cluster.pem").write_bytes(await site.client.authorities())
    # The location does what "Publishing the dashboard" in docs/how-to/dashboard.md asks of a reverse proxy.
    (tmp_path / "nginx.conf").write_text(f"""
        daemon off; master_process off; pid {tmp_path}/pid; events {{}}
        http {{
            access_log off;
            server {{
                listen 127.0.0.1:{port} ssl;
                ssl_certificate {tmp_path}/own.pem; ssl_certificate_key {tmp_path}/own.pem;
                location /cluster/ {{
                    proxy_pass https://{site.master}/dashboard/;
                    proxy_ssl_verify on;
                    proxy_ssl_name orchestra.cluster;
                    proxy_ssl_trusted_certificate {tmp_path}/cluster.pem;
                    proxy_http_version 1.1;
                    proxy_set_header Upgrade $http_upgrade;
                    proxy_set_header Connection $http_connection;
                    proxy_read_timeout 1h;
                }}
            }}
        }}""")
    make = "openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -subj /CN=proxy -keyout own.pem -out own.pem"
    await asyncio.to_thread(subprocess.run, make.split(), cwd=tmp_path, check=True, capture_output=True)
    nginx = await asyncio.create_subprocess_exec("nginx", "-e", "stderr", "-c", tmp_path / "nginx.conf")
    try:
        url = f"https://127.0.0.1:{port}/cluster"
        await until(lambda: status_of(f"{url}/", ssl=False), lambda status: status == 200, retry_on=OSError)
        async with site.namespace(workload("web", "echo behind a proxy; exec sleep 1000")) as namespace:
            link = (await site.run(f"dashboard --url={url} -n {namespace}")).strip()
            async with site.visit(link=link, ignore_https_errors=True) as page:
                await card(page, "web").get_by_role("link").click()
                await page.get_by_role("link", name="Logs").click()
                await expect(page.get_by_role("log")).to_contain_text("behind a proxy")
                await page.get_by_role("link", name="Terminal").click()
                await expect(page.frame_locator("iframe").locator(".xterm-rows")).to_contain_text(
                    re.compile("[#$]")
                )
    finally:
        nginx.terminate()
        await nginx.wait()


async def test_an_open_cluster_lets_in_only_a_browser_with_a_session_and_closing_it_ends_that(browser):
    async with site_of(browser, 0, master_flags=[PATIENT, "--insecure"]) as site:
        async with (
            command("dashboard", f"--server={site.master}") as (_, link),
            site.visit(link=link) as page,
        ):
            await expect(verdict(page)).to_contain_text("The cluster has no node")
            asking = "(token) => fetch('api', {headers: token ? {authorization: `Bearer ${token}`} : {}}).then((answer) => answer.status)"
            token = await page.evaluate(TOKEN)
            shown = "", "made.up", token[:9] + "a" * 32, token
            assert [await page.evaluate(asking, each) for each in shown] == [403, 403, 401, 200]
        async with site.visit() as page:
            token = await page.evaluate(TOKEN)
            await site.run("cluster secure")
            assert await status_of(f"http://{site.master}/api", token) == 401


@pytest.mark.parametrize(
    ("flags", "words"),
    [
        ("--url=http://example.com/dashboard/", "with https://"),
        ("--url=example.com", "with https://"),
        ("--as=ada", "leave out --as"),
        ("--ttl=1s", "at least 1m"),
        ("--ttl=1000h --url=https://example.com/", "at most 30 days"),
        ("--port={port}", "cannot listen on port"),
    ],
)
async def test_a_wrong_command_line_is_explained(site, flags, words):
    with pytest.raises(AssertionError, match=words):
        await site.run(f"dashboard {flags.format(port=site.master.rpartition(':')[2])}")
