"""sig-auth: ServiceAccounts and their tokens, reviews, and requests for certificates."""

import itertools
import json
import sys

import pytest
from joserfc import jwt
from joserfc.jwk import KeySet

from orchestra.base.errors import Unauthorized
from orchestra.base.service_account_files import MOUNT_PATH
from orchestra.objects.codec import to_manifest
from orchestra.objects.kinds import CERTIFICATE_SIGNING_REQUEST as CSR
from orchestra.objects.kinds import CLUSTER_ROLE_BINDING, CONFIG_MAP, SERVICE_ACCOUNT
from tests.conformance.place import Manifest, Place, container, pod, shell
from tests.conformance.verbs import every_verb, status_verbs
from tests.conformance.volumes import AT, mount
from tests.needs import needs_root
from tests.signing_requests import signing_request

pytestmark = [pytest.mark.asyncio(loop_scope="session"), pytest.mark.batch("api-machinery")]

# A pod starts with an empty token if its master is slow.
AWAIT_TOKEN = f"cd {MOUNT_PATH}; until [ -s token ]; do sleep 0.1; done"
DISCOVER = """
import json, ssl, urllib.request as web
token, server = open("token").read(), open("server").read().split(",")[0].strip()
tls = web.HTTPSHandler(context=ssl.create_default_context(cafile="ca.crt"))
def get(url):
    request = web.Request(url, headers={"Authorization": "Bearer " + token})
    return json.load(web.build_opener(web.ProxyHandler({}), tls).open(request))
found = get(f"https://{server}/.well-known/openid-configuration")
print(json.dumps([token, found, get(found["jwks_uri"])]))
"""


def account(name: str, **fields: object) -> Manifest:
    return {"apiVersion": "v1", "kind": "ServiceAccount", "metadata": {"name": name}, **fields}


def user_of(place: Place, name: str) -> str:
    return f"system:serviceaccount:{place.namespace}:{name}"


async def test_csr_api_operations(place: Place) -> None:
    """CSR API operations"""
    name = place.namespace
    manifest = to_manifest(signing_request(name, signerName="example.com/other", expirationSeconds=3600))
    await every_verb(place, manifest, lambda found: None)
    assert (await place.create(manifest)).spec.username == (await place.client.whoami()).name
    noted = {"status": {"conditions": [{"type": "Noted", "status": "True"}]}}
    found = await place.patch(CSR, name, noted, "approval")
    assert await place.client.get(CSR, "", name, subresource="approval") == found
    found.status.conditions.add(type="Approved", status="True")
    await place.client.update(found, subresource="approval")
    found.status.certificate = await place.client.authorities()
    issued = {"certificate": to_manifest(found)["status"]["certificate"]}
    # The master would fill in times that are missing.
    sent = {
        "type": "Sent",
        "status": "True",
        "lastUpdateTime": {"seconds": 1},
        "lastTransitionTime": {"seconds": 1},
    }
    last = await status_verbs(place, CSR, name, issued, lambda found: found.status.conditions.add(**sent))
    assert [each.type for each in last.status.conditions] == ["Noted", "Approved", "Sent"]


async def test_issuer_discovery(place: Place) -> None:
    """ServiceAccountIssuerDiscovery OIDC"""
    await place.until(CLUSTER_ROLE_BINDING, "system:service-account-issuer-discovery", lambda found: True)
    program = container("sh", "-c", f'{AWAIT_TOKEN}; exec "$0" -c "$1"', sys.executable, DISCOVER)
    token, found, keys = json.loads(await place.output(pod("p", program, restartPolicy="Never")))
    assert not any("d" in key for key in keys["keys"])
    claims = jwt.decode(
        token, KeySet.import_key_set(keys), found["id_token_signing_alg_values_supported"]
    ).claims
    assert (claims["iss"], claims["sub"]) == (found["issuer"], user_of(place, "default"))


async def test_opt_out_of_token_automount(place: Place) -> None:
    """Opt out of token automount"""
    field = "automountServiceAccountToken"
    settings = {"unset": {}, "on": {field: True}, "off": {field: False}}
    await place.create_all(*(account(name, **fields) for name, fields in settings.items()))
    for of_account, of_pod in itertools.product(settings, repeat=2):
        has_token = (of_account if of_pod == "unset" else of_pod) != "off"
        program = shell(AWAIT_TOKEN if has_token else f"[ ! -s {MOUNT_PATH}/token ]")
        spec = {"restartPolicy": "Never", "serviceAccountName": of_account, **settings[of_pod]}
        assert not await place.output(pod(f"{of_account}-{of_pod}", program, **spec))


async def test_create_token_and_token_review(place: Place) -> None:
    """Create token and TokenReview"""
    await place.create(account("robot"))
    token = await place.client.create_token(place.namespace, "robot")
    user = await place.client.review_token(token)
    assert user.name == user_of(place, "robot")
    assert f"system:serviceaccounts:{place.namespace}" in user.groups
    with pytest.raises(Unauthorized, match="audience"):
        await place.client.review_token(token, "vault")


async def test_kube_root_ca(place: Place) -> None:
    """kube-root-ca.crt in any namespace"""
    name, wanted = "kube-root-ca.crt", {"ca.crt": (await place.client.authorities()).decode()}
    first = await place.until(CONFIG_MAP, name, lambda found: dict(found.data) == wanted)
    await place.delete(CONFIG_MAP, name)
    await place.until(CONFIG_MAP, name, lambda found: found.metadata.uid != first.metadata.uid)
    for immutable in (False, True):
        await place.patch(CONFIG_MAP, name, {"data": {"ca.crt": "", "more": ""}, "immutable": immutable})
        await place.until_all(CONFIG_MAP, lambda found: [dict(each.data) for each in found] == [wanted])


async def test_mount_an_api_token(place: Place) -> None:
    """Mount an API token"""
    await place.create(account("robot"))
    program = shell(f"{AWAIT_TOKEN}; cat token; echo; cat namespace; echo; cat ca.crt")
    said = await place.output(pod("p", program, restartPolicy="Never", serviceAccountName="robot"))
    token, namespace, authorities = said.split("\n", 2)
    assert (namespace, authorities.encode()) == (place.namespace, await place.client.authorities())
    assert (await place.client.review_token(token)).name == user_of(place, "robot")


@needs_root
async def test_mount_projected_token(place: Place) -> None:
    """Mount projected service account token"""
    source = {"serviceAccountToken": {"path": "token", "audience": "vault"}}
    volumes = [{"name": "v", "projected": {"sources": [source]}}]
    script = f"cd {AT}; until [ -s token ]; do sleep 0.1; done; stat -Lc %a-%u-%g token; cat token"
    for wanted, context in {
        "644-0-0": {},
        "600-1000-0": {"runAsUser": 1000},
        "640-0-10000": {"fsGroup": 10000},
        "640-1000-10000": {"runAsUser": 1000, "fsGroup": 10000},
    }.items():
        program = shell(script, volumeMounts=[mount("v", AT)])
        reader = pod(wanted, program, restartPolicy="Never", volumes=volumes, securityContext=context)
        owned, token = (await place.output(reader)).split()
        assert owned == wanted
        assert (await place.client.review_token(token, "vault")).name == user_of(place, "default")


async def test_service_account_lifecycle(place: Place) -> None:
    """ServiceAccount lifecycle"""
    await every_verb(place, account("robot"), lambda found: found.imagePullSecrets.add(name="login"))


async def test_service_account_update(place: Place) -> None:
    """ServiceAccount update"""
    made = await place.create(account("robot", automountServiceAccountToken=False))
    made.automountServiceAccountToken = True
    await place.client.update(made)
    assert (await place.get(SERVICE_ACCOUNT, "robot")).automountServiceAccountToken


async def test_subject_review_api(place: Place) -> None:
    """SubjectReview API"""
    user = user_of(place, "robot")
    await place.type("create role reader --verb=list --resource=pods")
    await place.type(f"create rolebinding reader --role=reader --serviceaccount={place.namespace}:robot")
    for resource, allowed in (("pods", True), ("secrets", False)):
        code, _, err = await place.try_to_type(f"get {resource} --as {user}")
        assert (code == 0, "forbidden" not in err) == (allowed, allowed)
        for local in (False, True):
            assert (
                await place.client.review_access(user, "list", resource, place.namespace, local=local)
                is allowed
            )
