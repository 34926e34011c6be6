"""`orchestra login` and `logout` as a user types them, and kubectl and kubelogin with the same provider."""

import asyncio
import json
import re
from urllib.parse import parse_qsl, urlsplit

import aiohttp
import pytest

from orchestra.base.errors import BadRequest, Unauthorized, Unavailable
from orchestra.cli.kubeconfig.plugin import credential
from orchestra.cli.kubeconfig.profiles import saved_profiles
from orchestra.client import Credentials
from orchestra.client.context_writing import save_config
from orchestra.client.contexts import Config, Context, login_path
from orchestra.client.logins import Login, load_login, locked, save_login
from orchestra.hosts.local.addresses import free_ports
from tests.integration.access.secure_master import typed
from tests.integration.features.sign_in.identity_provider import PUBLIC_CLIENT_ID, USERS
from tests.integration.features.sign_in.laptop import Laptop
from tests.integration.installed_tools import program
from tests.integration.kubernetes.kubectl import Kubectl
from tests.needs import needs
from tests.waiting import until

pytestmark = needs("kubectl")


@pytest.fixture
def laptop(tmp_path, provider):
    return Laptop(tmp_path / "laptop", provider)


@pytest.fixture
async def login_line(master, provider):
    """Enables sign-in, and returns the arguments of the command that this prints for users."""
    printed = await master.good(f"sign-in enable {provider.enable_flags}")
    return re.search(r"orchestra (login \S+ --pin \w+)", printed)[1]


async def tokens_of(client, provider, login):
    """Makes the calls of `orchestra login` with the code flow."""
    attempt = await client.begin_login("http://localhost:8000")
    redirect = await provider.visit(attempt.url, login, stop_at=attempt.redirect_uri)
    return await client.finish_login(attempt, dict(parse_qsl(urlsplit(redirect).query))["code"])


async def test_a_login_says_that_the_provider_refuses_the_clusters_secret(master, provider, tmp_path):
    (tmp_path / "wrong").write_text("wrong")
    await master.good(f"sign-in enable {provider.enable_flags} --client-secret-file {tmp_path}/wrong --force")
    with pytest.raises(Unauthorized, match="does not accept the cluster's client ID or secret"):
        await tokens_of(master.owner, provider, "bob")


async def test_a_user_signs_in_works_with_kubectl_and_signs_out(master, provider, laptop, login_line):
    await master.good("create rolebinding developers --clusterrole edit --group developers")
    (port,) = free_ports(1)

    async def send_another_redirect(_):
        async with aiohttp.request("GET", f"http://127.0.0.1:{port}/?code=other&state=other") as response:
            assert response.status == 404

    said = await laptop.login(f"{login_line} --port {port}", "bob", before=send_another_redirect)
    assert said.code == 0, said.err
    assert said.out.startswith(
        'Signed in as "bob@example.com", in the groups developers.\nContext "bob@127.0.0.1" is'
    )
    assert laptop.page == "You are signed in as bob@example.com. You can close this tab.\n"
    assert laptop.login_file.stat().st_mode & 0o077 == 0
    assert (await laptop.orchestra("config kubeconfig")).code == 0
    await laptop.shell.good("create configmap made")

    # The provider accepts each refresh token once, so the three programs must share one renewal.
    laptop.let_token_expire()
    await provider.update()
    requests_before = provider.requests["/token"]
    results = await asyncio.gather(
        laptop.orchestra("get configmap made -o name"),
        laptop.orchestra("label configmap made a=b"),
        laptop.shell.run("get configmap made -o name"),
    )
    assert [(each.code, each.err) for each in results] == [(0, "")] * 3
    await provider.update()
    assert provider.requests["/token"] == requests_before + 1

    refresh_token = json.loads(laptop.login_file.read_text())["refresh_token"]
    assert await laptop.orchestra("logout") == (
        0,
        'Signed out of "bob@127.0.0.1". To sign in again: orchestra login\n',
        "",
    )
    assert "you are not signed in: run `orchestra login`" in (await laptop.shell.run("get configmaps")).err
    with pytest.raises(Unauthorized, match="expired or revoked sign-in"):
        await master.owner.refresh_login(refresh_token)

    # The context has the address and the CA, and the kubeconfig works again.
    assert (await laptop.login("login --port 0", "ann")).code == 0
    assert "ann@example.com" in await laptop.shell.good("auth whoami")

    laptop.let_token_expire()
    await provider.update(state="down")
    assert (await laptop.orchestra("get pods")).err.startswith("error: cannot renew your sign-in: ")
    await provider.update(state="up", users={"bob": USERS["bob"]})
    said = await laptop.orchestra("get pods")
    assert re.fullmatch(
        r"error: your sign-in has ended \(.*expired or revoked sign-in.*\): run `orchestra login`\n", said.err
    )


async def test_calls_without_credentials_are_audited_and_give_nothing_away(master, provider, tmp_path):
    await master.good(f"sign-in enable {provider.enable_flags}")
    stranger = master.client(Credentials(await master.owner.authorities()))
    first = await tokens_of(stranger, provider, "bob")
    await stranger.refresh_login(first.refresh_token)
    with pytest.raises(Unauthorized, match="details in the log of master") as refused:
        await stranger.refresh_login(first.refresh_token)
    assert "invalid_grant" not in refused.value.message
    await provider.update(state="down")
    with pytest.raises(Unavailable, match="details in the log of master") as failed:
        await stranger.begin_login()
    assert provider.issuer not in failed.value.message

    def records():
        lines = (tmp_path / "m1/audit.log").read_text().splitlines()
        return [json.loads(line) for line in lines if "SignIn/" in line and "SignIn/Enable" not in line]

    found = await until(records, lambda found: len(found) == 4, retry_on=FileNotFoundError)
    assert [(each["user"]["username"], each["verb"], each["responseStatus"]["reason"]) for each in found] == [
        ("bob@example.com", "create", "OK"),
        ("bob@example.com", "update", "OK"),
        ("system:anonymous", "", "UNAUTHENTICATED"),
        ("system:anonymous", "", "UNAVAILABLE"),
    ]
    assert found[0]["sourceIPs"] == ["127.0.0.1"]
    assert "invalid_grant" in found[2]["annotations"]["reason"]
    assert provider.issuer in found[3]["annotations"]["reason"]

    # These callers cannot use the masters' client secret for flows of other programs.
    with pytest.raises(BadRequest, match="redirect URI"):
        await stranger.begin_login("https://dashboard.example.com/sign-in/callback")
    with pytest.raises(Unauthorized, match="not from this cluster"):
        await stranger.refresh_login("a-refresh-token-of-the-provider")


async def test_a_login_is_renewed_after_the_masters_address_has_changed(
    master, provider, tmp_path, monkeypatch
):
    monkeypatch.setenv("HOME", str(tmp_path))
    monkeypatch.setenv("ORCHESTRA_CONFIG", str(tmp_path / "config.yaml"))
    await master.good(f"sign-in enable {provider.enable_flags}")
    authorities = await master.owner.authorities()
    tokens = await tokens_of(master.owner, provider, "bob")
    file = login_path(str(tmp_path / "config.yaml"), "login0123456789abcdef")
    with locked(file):
        save_login(file, Login("expired", tokens.refresh_token))
    # Nothing listens at the address of the login.
    context = Context(f"unix:{tmp_path}/gone", authorities=authorities, login_file=file)
    save_config(Config(str(tmp_path / "config.yaml"), "bob", {"bob": context}))

    # A renewal blocks its caller's event loop, which must not be that of the master.
    async def orchestra(line):
        code, out, err = await asyncio.to_thread(asyncio.run, typed(line))
        assert (code, err) == (0, "")
        return out

    await orchestra(f"config set-context --current --server {master.address}")
    assert "bob@example.com" in await orchestra("auth whoami")
    await orchestra(f"config kubeconfig --kubeconfig {tmp_path}/kubeconfig")
    save_login(file, load_login(file)._replace(id_token="expired", renew_at=0.0))
    (profile,) = saved_profiles()
    assert (await asyncio.to_thread(credential, profile))["status"]["token"] != "expired"
    await orchestra("logout")


async def test_a_machine_without_a_screen_uses_the_device_flow(laptop, login_line):
    said = await laptop.login(login_line, "ann")
    assert said.code == 0, said.err
    assert re.match(r"To sign in, open this page on any device, and confirm the code [A-Z-]+:", said.err)
    assert 'Signed in as "ann@example.com", in the groups admins, developers.' in said.out


@pytest.mark.parametrize(
    ("login", "error"),
    [
        ("unverified", "the provider has not verified the email address 'unverified@example.com'"),
        ("", "error: the provider has not signed you in: cancelled"),
    ],
)
@pytest.mark.exhaustive
async def test_a_refused_login_says_why_and_saves_nothing(laptop, login_line, login, error):
    said = await laptop.login(f"{login_line} --port 0", login)
    assert said.code == 1
    assert error in said.err
    assert laptop.page.startswith("Signing in has failed: ")
    assert not laptop.config.exists()


async def test_mistakes_are_explained(master, tmp_path, monkeypatch):
    monkeypatch.setenv("ORCHESTRA_CONFIG", str(tmp_path / "config.yaml"))

    async def error_of(line):
        code, _, err = await master.run(line)
        assert code != 0
        return err

    assert "this cluster has no sign-in" in await error_of("login --port 0")
    assert "orchestra create secret docker-registry" in await error_of("login registry.invalid")
    assert "needs --pin or --certificate-authority" in await error_of("login cluster.invalid:7070")
    assert "--pin is damaged" in await error_of("login --pin abc")
    assert "is not from `orchestra login`" in await error_of("logout")
    await master.good("config set-context admin --token secret")
    assert 'the context "admin" has other credentials' in await error_of("login --name admin")
    await master.good("config delete-context admin")


async def test_kubelogin_works_with_the_public_settings(master, provider, laptop):
    kubelogin = program("kubelogin")
    await master.good(
        f"sign-in enable --issuer {provider.issuer} --client-id {PUBLIC_CLIENT_ID} --ca-file {provider.ca_file}"
    )
    shell = Kubectl(laptop.shell.folder, master.address, await master.owner.authorities(), "")
    async with aiohttp.ClientSession() as session:
        settings = await (await session.get(f"{shell.url}/openid/v1/sign-in", ssl=shell.tls)).json()
    scopes = ["openid", "email", "profile", "groups", "offline_access"]
    assert settings == {"issuer": provider.issuer, "clientID": PUBLIC_CLIENT_ID, "scopes": scopes}
    arguments = [
        "get-token",
        f"--oidc-issuer-url={settings['issuer']}",
        f"--oidc-client-id={settings['clientID']}",
        "--oidc-extra-scope=email,groups",
        f"--certificate-authority={provider.ca_file}",
        f"--listen-address=127.0.0.1:{free_ports(1)[0]}",
        "--skip-open-browser",
    ]
    plugin = {"apiVersion": "client.authentication.k8s.io/v1", "command": kubelogin, "args": arguments}
    kubeconfig = json.loads(shell.kubeconfig.read_text())
    kubeconfig["users"][0]["user"] = {"exec": plugin | {"interactiveMode": "Never"}}
    shell.kubeconfig.write_text(json.dumps(kubeconfig))
    said = await laptop.signing_in(["kubectl", "auth", "whoami", "-o", "json"], "bob")
    assert said.code == 0, said.err
    user = json.loads(said.out)["status"]["userInfo"]
    assert (user["username"], user["groups"]) == ("bob@example.com", ["developers", "system:authenticated"])
