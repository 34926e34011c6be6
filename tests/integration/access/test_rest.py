"""Who gets in at the REST API, and with which rights: every route, the reviews, and tokens."""

import asyncio
import json
import re
import socket
import ssl

import aiohttp
import pytest
from cryptography import x509
from cryptography.hazmat.primitives.serialization import Encoding, NoEncryption, PrivateFormat

from orchestra.aio.rpc.web import CannotUpgrade
from orchestra.client import Credentials
from orchestra.master import routes as assembly
from orchestra.objects.codec import to_manifest
from orchestra.objects.kinds import KINDS
from orchestra.objects.network.gateways import GROUP as GATEWAY_API
from orchestra.objects.volumes.snapshots import GROUP as SNAPSHOT_API
from orchestra.security.access.filters.web_context import WebContext
from orchestra.security.auth.model import Attributes
from orchestra.security.auth.tokens import parse_join_string
from orchestra.store.kv.contract import StoreUnavailable
from tests.integration.access.secure_master import secure_master
from tests.integration.access.test_certificates import APPROVED, answer, grant
from tests.integration.access.test_rights import ALL, NODE_ELSEWHERE, TABLE, caller_of
from tests.signing_requests import KEY, signing_request
from tests.unit.api.rest.asking import Exchange
from tests.unit.store import samples
from tests.variants import exhaustive_except
from tests.waiting import DEADLINE_SECONDS, until

WHO = "/apis/authentication.k8s.io/v1/selfsubjectreviews"
TOKENS = "/apis/authentication.k8s.io/v1/tokenreviews"
ACCESS = "/apis/authorization.k8s.io/v1"
DEFAULT = "/api/v1/namespaces/default"
PUBLIC = {"/version", "/healthz", "/livez", "/readyz", "/openid/v1/sign-in"}
METHODS = ("GET", "POST", "PUT", "PATCH", "DELETE")
EXTRA = "authentication.kubernetes.io/"


def context_of(credentials, folder):
    tls = ssl.create_default_context(cadata=credentials.authorities.decode())
    tls.verify_flags |= ssl.VERIFY_X509_STRICT
    if credentials.key:
        (folder / "client.pem").write_bytes(credentials.certificate + credentials.key)
        tls.load_cert_chain(folder / "client.pem")
    return tls


class Rest:
    """A caller. Without authorities in its credentials it speaks plain HTTP."""

    def __init__(self, master, credentials, folder=None):
        tls = context_of(credentials, folder) if credentials.authorities else False
        self.web = aiohttp.ClientSession(
            f"{'https' if tls else 'http'}://{master.address}",
            connector=aiohttp.TCPConnector(ssl=tls),
            headers=credentials.metadata(),
        )
        master.stack.push_async_callback(self.web.close)

    async def status(self, method, path, body=None, **headers):
        media = {"content-type": "application/merge-patch+json"} if method == "PATCH" else {}
        async with self.web.request(method, path, json=body, headers=media | headers) as got:
            if "watch" not in path or not got.ok:
                await got.read()
            return got.status

    async def post(self, path, headers=(), **spec):
        async with self.web.post(path, json={"spec": spec} if spec else {}, headers=headers) as got:
            answer = await got.json()
        return answer["status"] if got.status == 201 else got.status


async def administrator(master):
    return Rest(master, await master.user("root", groups=["system:masters"]))


async def allowed(rest, resource, namespace):
    start = f"/apis/{resource.api_version}" if resource.group else "/api/v1"
    many = f"{start}{f'/namespaces/{namespace}' * resource.namespaced}/{resource.plural}"
    body = (
        to_manifest(samples.sample(resource.stored, "it"))
        if not resource.is_view
        else {"metadata": {"name": "it"}}
    )
    body["metadata"].pop("namespace", None)
    requests = {
        "get": ("GET", f"{many}/it"),
        "list": ("GET", many),
        "watch": ("GET", f"{many}?watch=1"),
        "create": ("POST", f"{many}?dryRun=All", body),
        "update": ("PUT", f"{many}/it?dryRun=All", body),
        "patch": ("PATCH", f"{many}/it?dryRun=All", {}),
        "delete": ("DELETE", f"{many}/it?dryRun=All"),
        "deletecollection": ("DELETE", f"{many}?labelSelector=no%3Dsuch"),
    }
    codes = {verb: await rest.status(*request) for verb, request in requests.items()}
    assert set(codes.values()) <= {200, 201, 400, 403, 404, 405, 409, 422}, (many, codes)
    return {verb for verb, code in codes.items() if code != 403}


@pytest.fixture
def made_routes(monkeypatch):
    """The table of routes, once the master's first request has made it."""
    made, real = [], assembly.Routes
    monkeypatch.setattr(assembly, "Routes", lambda *parts: made.append(real(*parts)) or made[-1])
    return made


def snapshot_api_verbs(who, plural):
    """The verbs that a caller has on VolumeSnapshots, their contents or their classes."""
    if who == "cluster-admin" or (who in ("admin", "edit") and plural == "volumesnapshots"):
        return ALL
    return {"get", "list", "watch"} if (who, plural) == ("view", "volumesnapshots") else set()


def gateway_api_verbs(who, plural):
    """The verbs that a caller has on a bundled kind. TABLE has only the kinds of Kubernetes."""
    if who == "cluster-admin":
        return ALL
    if who not in ("admin", "edit", "view") or plural == "gatewayclasses":
        return set()
    return {"get", "list", "watch"} if who == "view" or plural == "gateways" else ALL


# test_rights.py checks every row with the same authorizer. These rows add no verb or kind to the other rows here.
SIMILAR_CALLERS = ("edit", "another node", "nobody")


@pytest.mark.parametrize(
    "who",
    exhaustive_except(TABLE.keys() - SIMILAR_CALLERS, TABLE),
)
async def test_the_table_holds(tmp_path, who, made_routes):
    async with secure_master(tmp_path / "m1", "--caller-requests=0") as master:
        rest = Rest(master, await caller_of(master, who), tmp_path)
        await rest.status("GET", "/version")
        for resource in made_routes[0].kinds.resources():
            wanted = TABLE[who].get(resource.plural, set())
            if resource.group == GATEWAY_API:
                wanted = gateway_api_verbs(who, resource.plural)
            if resource.group == SNAPSHOT_API:
                wanted = snapshot_api_verbs(who, resource.plural)
            assert await allowed(rest, resource, "default") == wanted, resource.plural
            if resource.plural in ("pods", "secrets", "services"):
                elsewhere = NODE_ELSEWHERE.get(resource.plural, set()) if who.endswith("node") else set()
                assert await allowed(rest, resource, "kube-system") == (
                    ALL if who == "cluster-admin" else elsewhere
                )


async def test_only_the_public_routes_answer_a_stranger(tmp_path, made_routes):
    async with secure_master(tmp_path / "m1", "--caller-requests=0") as master:
        authorities = await master.owner.authorities()
        await Rest(master, Credentials()).status("GET", "/version")
        (routes,) = made_routes
        paths = {"/", "/api/v1", "/apis/apps/v1", "/openapi/v3/api/v1", "/no/such", *routes.paths()}
        for route in await routes.all():
            plural, _, part = route.name.partition("/")
            start = f"/api{'s' * ('/' in route.api_version)}/{route.api_version}"
            many = f"{start}{'/namespaces/default' * route.namespaced}/{plural}"
            paths |= {f"{many}/it/{part}"} if part else {many, f"{many}/it"}
        assert len(paths) > 2 * len(KINDS)

        async def answered(credentials, refusal, methods):
            rest = Rest(master, credentials, tmp_path)
            return {
                path for path in paths for method in methods if await rest.status(method, path) != refusal
            }

        join = (await master.owner.create_join_token()).join_string
        assert await answered(Credentials(), 401, METHODS) == PUBLIC
        assert await answered(Credentials(authorities), 401, ("GET", "POST")) == PUBLIC
        assert await answered(Credentials(authorities, token="wrong"), 401, ("GET",)) == PUBLIC
        assert (
            await answered(Credentials(authorities, token=parse_join_string(join).token), 403, METHODS)
            == PUBLIC
        )
        own = {WHO, f"{ACCESS}/selfsubjectaccessreviews", f"{ACCESS}/selfsubjectrulesreviews"}
        writable = {f"{path}{name}" for path in own for name in ("", "/it")} | PUBLIC
        assert await answered(await master.user("nobody"), 403, METHODS[1:]) == writable
        of_node = await answered(await master.node("it"), 403, METHODS[1:]) - writable
        assert {re.sub(r".*/v1/(namespaces/default/)?|/it\b", "", path) for path in of_node} == {
            *("nodes", "nodes/status", "pods", "pods/status", "pods/eviction", "events"),
            *("tokenreviews", "subjectaccessreviews", "localsubjectaccessreviews"),
            *("certificatesigningrequests", "csinodes", "podcertificaterequests", "resourceslices"),
        }


async def test_an_open_cluster_refuses_a_web_page_whatever_token_it_makes_up(tmp_path):
    async with secure_master(tmp_path, "--insecure") as master:
        rest = Rest(master, Credentials(token="any"))
        assert await rest.status("GET", "/api") == 200
        assert await rest.status("GET", "/api", origin="https://example.com") == 403


async def test_no_path_leads_around_a_right(master):
    root, ada = await administrator(master), Rest(master, await master.user("ada"))
    await master.good("create secret generic mine --from-literal=k=1")
    await master.good("create secret generic other --from-literal=k=hidden")
    await master.good(
        "create role one --verb get,list,watch,delete,deletecollection --resource secrets --resource-name mine"
    )
    await master.good("create role change --verb update,patch --resource pods,services,leases,events")
    await master.good("create role read --verb get --resource pods,pods/exec,pods/portforward,services/proxy")
    for role in ("one", "change", "read"):
        await master.good(f"create rolebinding {role} --role {role} --user ada")
    mine = "fieldSelector=metadata.name%3Dmine"
    assert await ada.status("GET", f"{DEFAULT}/secrets?watch=1&{mine}") == 200
    for method, path in (
        ("GET", f"{DEFAULT}/secrets?watch=1"),
        ("GET", f"{DEFAULT}/secrets?fieldSelector=metadata.name!%3Dmine"),
        ("GET", f"{DEFAULT}/secrets/other?{mine}"),
        ("GET", f"/api/v1/watch/namespaces/default/secrets/other?{mine}"),
        ("GET", f"/api/v1/secrets?{mine}"),
        ("DELETE", f"{DEFAULT}/secrets?{mine}"),
        ("PUT", f"{DEFAULT}/pods/p/status"),
        ("POST", f"{DEFAULT}/pods/p/binding"),
        ("POST", f"{DEFAULT}/bindings"),
        ("GET", f"{DEFAULT}/pods/p/exec?command=sh&stdout=1"),
        ("GET", f"{DEFAULT}/pods/p/portforward?ports=80"),
        ("GET", f"{DEFAULT}/pods/p/log"),
        ("GET", f"{DEFAULT}/pods/p/proxy/"),
        ("POST", f"{DEFAULT}/services/s/proxy/"),
        ("OPTIONS", f"{DEFAULT}/services/s/proxy/"),
    ):
        assert await ada.status(method, path) == 403, path
    async with ada.web.get(f"{DEFAULT}/secrets?{mine}&fieldSelector=metadata.name%3Dother") as got:
        assert "other" not in await got.text()
    lease = "/apis/coordination.k8s.io/v1/namespaces/default/leases/new"
    body = {"apiVersion": "coordination.k8s.io/v1", "kind": "Lease", "metadata": {"name": "new"}}
    apply = {"content-type": "application/apply-patch+yaml"}
    assert await ada.status("PUT", lease, body) == 403
    assert await ada.status("PATCH", f"{lease}?fieldManager=a", body, **apply) == 403
    body["metadata"]["namespace"] = "kube-system"
    assert await root.status("PATCH", f"{lease}?fieldManager=a", body, **apply) == 400


async def test_a_right_to_one_name_lets_an_apply_create_it(master):
    await master.good("create role one --verb create,patch --resource configmaps --resource-name one")
    await master.good("create rolebinding one --role one --user ada")
    ada = Rest(master, await master.user("ada", "view"))
    body = {"apiVersion": "v1", "kind": "ConfigMap", "metadata": {"name": "one"}}
    apply = {"content-type": "application/apply-patch+yaml"}
    assert await ada.status("POST", f"{DEFAULT}/configmaps", body) == 403
    assert await ada.status("PATCH", f"{DEFAULT}/configmaps/one?fieldManager=a", body, **apply) == 201


@pytest.mark.parametrize("line", ["delete rolebinding ada", "user revoke ada"])
async def test_a_watch_ends_with_its_right(master, line):
    ada = Rest(master, await master.user("ada", "view"))
    async with ada.web.get(f"{DEFAULT}/pods?watch=1") as got:
        assert got.ok
        await master.good(line)
        await asyncio.wait_for(got.read(), DEADLINE_SECONDS)
    assert await ada.status("GET", f"{DEFAULT}/pods?watch=1") in (401, 403)


async def test_limits_say_when_to_come_back_and_the_audit_log_shows_no_secret(tmp_path):
    async with secure_master(
        tmp_path, "--caller-requests=5", "--caller-streams=1", "--audit-level=request"
    ) as master:
        ada = Rest(master, await master.user("ada", "edit"))
        secret = {"metadata": {"name": "s"}, "stringData": {"k": "hidden"}}
        assert await ada.status("POST", f"{DEFAULT}/secrets", secret) == 201
        assert await ada.status("PATCH", f"{DEFAULT}/secrets/s", {"stringData": {"l": "hidden"}}) == 200
        token = (await ada.post(f"{DEFAULT}/serviceaccounts/default/token"))["token"]

        async def refusal(path):
            async with ada.web.get(path) as got:
                return got.status, "retry-after" in got.headers

        async with ada.web.get(f"{DEFAULT}/pods?watch=1"):
            assert await refusal(f"{DEFAULT}/pods?watch=1") == (429, True)
        assert (429, True) in await asyncio.gather(*(refusal("/version/x") for _ in range(60)))
    text = (tmp_path / "audit.log").read_text()
    assert not any(word in text for word in ("hidden", "aGlkZGVu", token))
    created = next(each for each in map(json.loads, text.splitlines()) if each["user"]["username"] == "ada")
    assert (created["verb"], created["objectRef"]) == (
        "create",
        {"resource": "secrets", "namespace": "default", "name": "s"},
    )


async def test_a_token_names_its_pod_and_ends_with_what_it_is_bound_to(master):
    root, path = await administrator(master), f"{DEFAULT}/serviceaccounts/default/token"
    await caller_of(master, "nobody")
    await master.good("create secret generic it")
    for kind, extras in (
        ("Pod", {"credential-id", "node-name", "node-uid", "pod-name", "pod-uid"}),
        ("Secret", {"credential-id"}),
        ("Node", {"credential-id", "node-name", "node-uid"}),
    ):
        reference = {"apiVersion": "v1", "kind": kind, "name": "it"}
        assert await root.post(path, boundObjectRef=reference | {"uid": "1"}) == 409
        token = (await root.post(path, boundObjectRef=reference))["token"]
        found = await root.post(TOKENS, token=token)
        assert set(found["user"]["extra"]) == {EXTRA + each for each in extras}
        assert "https://kubernetes.default.svc.cluster.local" in found["audiences"]
        assert (await Rest(master, await master.bearer(token)).post(WHO))["userInfo"] == found["user"]
        assert (
            await root.status(
                "DELETE",
                f"{'/api/v1' if kind == 'Node' else DEFAULT}/{kind.lower()}s/it?gracePeriodSeconds=0",
            )
            == 200
        )
        await until(
            lambda token=token: root.post(TOKENS, token=token),
            lambda found: "has ended" in found.get("error", ""),
        )
    token = (await root.post(path, audiences=["vault", "shop"]))["token"]
    assert "authenticated" not in await root.post(TOKENS, token=token)
    assert (await root.post(TOKENS, token=token, audiences=["bank", "shop"]))["audiences"] == ["shop"]
    assert await Rest(master, await master.bearer(token)).post(WHO) == 401
    assert await root.post(path, expirationSeconds=599) == 422
    assert not (await root.post(f"{path}?dryRun=All")).get("token")


async def test_reviews_answer_as_the_roles_do(master):
    root, ada = await administrator(master), Rest(master, await master.user("ada", "admin"))
    pods = {"verb": "get", "resource": "pods", "namespace": "default"}
    assert await root.post(f"{ACCESS}/subjectaccessreviews", user="ada", resourceAttributes=pods) == {
        "allowed": True,
        "reason": 'RBAC: allowed by RoleBinding "ada/default" of ClusterRole "admin" to User "ada"',
    }
    local = f"{ACCESS}/namespaces/default/localsubjectaccessreviews"
    assert await ada.post(local, user="bob", resourceAttributes=pods) == {"allowed": False}
    assert await ada.post(local, user="bob", resourceAttributes=pods | {"namespace": "kube-system"}) == 422
    assert await ada.post(local, user="bob", nonResourceAttributes={"verb": "get", "path": "/"}) == 422
    assert await ada.post(f"{ACCESS}/subjectaccessreviews", user="bob", resourceAttributes=pods) == 403
    own = f"{ACCESS}/selfsubjectaccessreviews"
    assert (await ada.post(own, resourceAttributes=pods))["allowed"]
    assert not (await ada.post(own, nonResourceAttributes={"verb": "get", "path": "/metrics"}))["allowed"]
    rules = await ada.post(f"{ACCESS}/selfsubjectrulesreviews", namespace="default")
    assert any("secrets" in rule["resources"] for rule in rules["resourceRules"])


async def test_acting_with_a_uid_or_extras_takes_the_right_to(master):
    root, ada = await administrator(master), Rest(master, await master.user("ada", "edit"))
    account = {"impersonate-user": "system:serviceaccount:default:default"}
    uid, extra = {"impersonate-uid": "7"}, {"impersonate-extra-a.io%2fb": "100%"}
    found = (await root.post(WHO, account | uid | extra))["userInfo"]
    assert (found["uid"], found["extra"]) == ("7", {"a.io/b": ["100%"]})
    assert "userInfo" in await ada.post(WHO, account)
    assert [await ada.post(WHO, account | more) for more in (uid, extra)] == [403, 403]
    assert await root.post(WHO, uid) == 400


async def test_a_request_is_approved_and_its_certificate_lets_its_user_in(master, tmp_path):
    root, path = await administrator(master), "/apis/certificates.k8s.io/v1/certificatesigningrequests"
    request, acting = to_manifest(signing_request("r")), {"impersonate-user": "bob", "impersonate-uid": "7"}
    await grant(master, "bob", "*", "certificatesigningrequests")
    await grant(master, "bob", "update", "certificatesigningrequests/approval")
    assert await root.status("POST", path, request, **acting) == 201
    stored = to_manifest(await master.owner.get("csr", "", "r"))
    assert (stored["spec"]["username"], stored["spec"]["uid"]) == ("bob", "7")
    assert await root.status("PUT", f"{path}/r/approval", stored | APPROVED, **acting) == 403
    assert await root.status("PUT", f"{path}/r/approval", stored | APPROVED) == 200
    key = KEY.private_bytes(Encoding.PEM, PrivateFormat.PKCS8, NoEncryption())
    holder = Credentials(await master.owner.authorities(), (await answer(master, "r")).certificate, key)
    user = (await Rest(master, holder, tmp_path).post(WHO))["userInfo"]
    assert user["username"] == "ada"
    assert user["extra"][f"{EXTRA}credential-id"][0].startswith("X509SHA256=")


async def test_a_cluster_gets_back_what_charts_count_on(master):
    root, system = await administrator(master), "namespaces/kube-system"
    for path in (
        "/api/v1/namespaces/kube-node-lease",
        f"/api/v1/{system}/configmaps/extension-apiserver-authentication",
        f"/apis/rbac.authorization.k8s.io/v1/{system}/roles/extension-apiserver-authentication-reader",
    ):

        async def uid(path=path):
            async with root.web.get(path) as got:
                return (await got.json())["metadata"].get("uid")

        first = await until(uid)
        assert await root.status("DELETE", path) == 200
        await until(uid, lambda found, first=first: found not in (None, first))
    assert await root.status("DELETE", "/api/v1/namespaces/kube-public") == 403


async def test_a_certificate_counts_in_a_resumed_session_of_tls_1_2(master, tmp_path):
    tls = context_of(await master.node("n"), tmp_path)
    tls.maximum_version = ssl.TLSVersion.TLSv1_2

    def ask(name, session=None):
        raw = socket.create_connection(master.address.split(":"))
        with tls.wrap_socket(raw, server_hostname=name, session=session) as peer:
            peer.sendall(b"GET /api HTTP/1.1\r\nHost: a\r\n\r\n")
            assert peer.recv(12) == b"HTTP/1.1 200"
            assert peer.session_reused == (session is not None)
            # Rust's TLS library knows no earlier year.
            assert x509.load_der_x509_certificate(peer.getpeercert(True)).not_valid_before_utc.year >= 1970
            return peer.session

    session = await asyncio.to_thread(ask, "kubernetes.default.svc")
    await asyncio.to_thread(ask, "kubernetes.default.svc", session)
    # A node without a pod network serves the Service at such an address.
    await asyncio.to_thread(ask, "127.200.0.1")


async def test_a_failed_request_is_audited_with_its_code(tmp_path):
    errors = {
        "INTERNAL": KeyError(),
        "DEADLINE_EXCEEDED": TimeoutError(),
        "UNAVAILABLE": StoreUnavailable("down"),
        "INVALID_ARGUMENT": CannotUpgrade("not a WebSocket"),
    }

    class RemoteExchange(Exchange):
        def peer(self):
            return "192.0.2.1:5"

        def peer_certificate(self):
            return None

    async def fail(error, context):
        raise error

    async with secure_master(tmp_path, "--insecure") as master:
        for error in errors.values():
            context = WebContext(RemoteExchange("POST", "/failing", b"", {}))
            with pytest.raises(type(error)):
                await context.run_guarded(master.backend.gate, lambda _: [Attributes("create")], fail, error)
    lines = [line for line in (tmp_path / "audit.log").read_text().splitlines() if "/failing" in line]
    for code, line in zip(errors, lines, strict=True):
        assert f'"{code}"' in line
