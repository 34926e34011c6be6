"""A real Keycloak over HTTPS, with one realm that is set up as docs/how-to/sign-in.md says.

It offers what `published.py` needs of a provider. Its client must use PKCE, also in the device flow.
"""

import asyncio
import contextlib
import os
import shutil
import ssl
from pathlib import Path

import aiohttp

from orchestra.hosts.local.addresses import free_ports
from scripts.installer.keycloak import ADMIN, DATABASE, HOME, JAVA_OPTIONS
from tests.integration.features.dashboard.visits import button
from tests.integration.features.sign_in.identity_provider import CLIENT_ID, CLIENT_SECRET, PASSWORD
from tests.needs import require
from tests.serving_certificates import AUTHORITY, made
from tests.waiting import until

REALM = "home"
MANY_GROUPS = [f"{number:036}" for number in range(300)]
# The groups of each user. Her address is NAME@example.com.
USERS = {
    "ann": ["admins"],
    "busy": [*MANY_GROUPS, "admins"],
    "leaver": ["admins"],
    "unverified": ["admins"],
}


def _user(name):
    return {
        "username": name,
        "firstName": name,
        "lastName": "Example",
        "email": f"{name}@example.com",
        "emailVerified": name != "unverified",
        "enabled": True,
        "credentials": [{"type": "password", "value": PASSWORD}],
        "groups": USERS[name],
        "realmRoles": [f"default-roles-{REALM}"],
    }


def _client(client_id, redirect_uris, *, has_groups_in_token):
    groups = {
        "claim.name": "groups",
        "full.path": "false",
        "id.token.claim": str(has_groups_in_token).lower(),
        "userinfo.token.claim": "true",
    }
    mapper = {
        "name": "groups",
        "protocol": "openid-connect",
        "protocolMapper": "oidc-group-membership-mapper",
    }
    return {
        "clientId": client_id,
        "secret": CLIENT_SECRET,
        # This matches with any port.
        "redirectUris": ["http://localhost", *redirect_uris],
        "attributes": {
            "pkce.code.challenge.method": "S256",
            "oauth2.device.authorization.grant.enabled": "true",
        },
        "protocolMappers": [mapper | {"config": groups}],
    }


class Keycloak:
    # A second client, which gets the groups only from the UserInfo endpoint.
    USER_INFO_CLIENT_ID = "orchestra-user-info"

    def __init__(self, folder: Path):
        (self.port,) = free_ports(1)
        self.url = f"https://127.0.0.1:{self.port}"
        self.issuer = f"{self.url}/realms/{REALM}"
        authority = made("Keycloak's CA", None, AUTHORITY)
        self.certificate_file = folder / "keycloak.pem"
        self.certificate_file.write_bytes(made("keycloak", authority, hosts=["127.0.0.1"]).with_key)
        ca_file = folder / "keycloak-ca.pem"
        ca_file.write_bytes(authority.pem)
        secret_file = folder / "client-secret"
        secret_file.write_text(CLIENT_SECRET)
        self.enable_flags = f"--issuer {self.issuer} --client-id {CLIENT_ID} --client-secret-file {secret_file} --ca-file {ca_file}"
        self._tls = ssl.create_default_context(cafile=ca_file)
        # The certificates lack the key identifiers that Python 3.13 asks for.
        self._tls.verify_flags &= ~ssl.VERIFY_X509_STRICT
        self.log = folder / "keycloak.log"
        self.process = None

    async def update(self, *, redirect_uris):
        """Waits until Keycloak has started, and creates the realm."""

        def is_started():
            assert self.process.returncode is None, self.log.read_text()
            return "Listening on" in self.log.read_text()

        await until(is_started, seconds=300)
        realm = {
            "realm": REALM,
            "enabled": True,
            "oauth2DevicePollingInterval": 1,
            "groups": [{"name": name} for name in ("admins", *MANY_GROUPS)],
            "users": list(map(_user, USERS)),
            "clients": [
                _client(CLIENT_ID, redirect_uris, has_groups_in_token=True),
                _client(self.USER_INFO_CLIENT_ID, redirect_uris, has_groups_in_token=False),
            ],
        }
        form = {"grant_type": "password", "client_id": "admin-cli", "username": ADMIN, "password": ADMIN}
        async with aiohttp.ClientSession(self.url, connector=aiohttp.TCPConnector(ssl=self._tls)) as session:
            # It responds with 503 until it has read its database.
            response = await until(
                lambda: session.post("/realms/master/protocol/openid-connect/token", data=form),
                lambda response: response.status != 503,
            )
            headers = {"authorization": f"Bearer {(await response.json())['access_token']}"}
            async with session.post("/admin/realms", json=realm, headers=headers) as response:
                assert response.status == 201, await response.text()


async def log_in(page, login):
    """Fills in Keycloak's form."""
    await page.locator("#username").fill(login)
    await page.locator("#password").fill(PASSWORD)
    await button(page, "Sign In").click()


@contextlib.asynccontextmanager
async def keycloak(folder: Path):
    """Starts Keycloak on a copy of the installed database. It does not wait, so that a cluster starts meanwhile."""
    require("java", "keycloak")
    provider = Keycloak(folder)
    shutil.copy(DATABASE, folder)
    with provider.log.open("wb") as log:
        provider.process = await asyncio.create_subprocess_exec(
            HOME / "bin/kc.sh",
            "start",
            "--optimized",
            "--cache=local",
            f"--db-url=jdbc:h2:file:{folder}/keycloakdb;NON_KEYWORDS=VALUE",
            f"--hostname={provider.url}",
            "--http-host=127.0.0.1",
            f"--https-port={provider.port}",
            f"--https-certificate-file={provider.certificate_file}",
            f"--https-certificate-key-file={provider.certificate_file}",
            env=os.environ | JAVA_OPTIONS,
            stdout=log,
            stderr=log,
        )
    try:
        yield provider
    finally:
        if provider.process.returncode is None:
            provider.process.kill()
        await provider.process.wait()
