"""The ACME client meets every status of RFC 8555, and unknown ones, at a scripted authority."""

import ssl
import time

import pytest
import pytest_asyncio
from aiohttp import web

from orchestra.features.ingress.control.certificates import local_ca
from orchestra.features.ingress.control.certificates.acme_client import AcmeError, connect
from orchestra.security.pki.keys import new_key

pytestmark = pytest.mark.asyncio(loop_scope="module")

HOST = "web.example.org"
TOKEN = "A" * 43


class Authority:
    """Each resource goes through a list of statuses, one for each read, and keeps the last."""

    def __init__(self):
        self.url = ""
        self.script()

    def script(self, account="valid", order=("pending",), authorization=("pending",), challenge="pending"):
        self.account, self.challenge = account, challenge
        self.statuses = {"/order": list(order), "/authorization": list(authorization)}
        self.posted = []

    async def answer(self, request):
        url, path = self.url, request.path
        headers = {"Replay-Nonce": "AAAA", "Location": url + path}
        self.posted.append(path)
        challenge = {"type": "http-01", "url": f"{url}/challenge", "token": TOKEN, "status": self.challenge}
        body = {
            "/": {"newNonce": f"{url}/nonce", "newAccount": f"{url}/account"},
            "/account": {"status": self.account},
            "/order": {
                "authorizations": [f"{url}/authorization"],
                "finalize": f"{url}/finalize",
                "certificate": f"{url}/certificate",
            },
            "/authorization": {"identifier": {"type": "dns", "value": HOST}, "challenges": [challenge]},
            "/challenge": challenge,
            "/certificate": "chain",
        }.get(path, {"status": "novel"})
        if statuses := self.statuses.get(path):
            status = statuses.pop(0) if len(statuses) > 1 else statuses[0]
            if status == "404":
                problem = {"type": "urn:ietf:params:acme:error:malformed", "detail": "Expired"}
                return web.json_response(problem, status=404, headers=headers)
            body["status"] = status
        return web.json_response(body, headers=headers)


@pytest_asyncio.fixture(scope="module", loop_scope="module")
async def session(tmp_path_factory):
    """Returns the authority, and a function that makes one attempt with it and returns the chain."""
    folder, authority = tmp_path_factory.mktemp("acme"), Authority()
    key, own = new_key(), new_key()
    (folder / "root").write_bytes(local_ca.root_certificate(key, ["localhost"]))
    (folder / "pair").write_bytes(local_ca.site_certificate(["localhost"], own, key, int(time.time())) + own)
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    context.load_cert_chain(folder / "pair")
    runner = web.ServerRunner(web.Server(authority.answer))
    await runner.setup()
    await web.TCPSite(runner, "127.0.0.1", 0, ssl_context=context).start()
    authority.url = f"https://localhost:{runner.addresses[0][1]}"
    with pytest.MonkeyPatch.context() as patch:
        patch.setenv("no_proxy", "*")
        async with connect() as call:

            async def attempt(**script):
                authority.script(**script)
                await call("open", directory=authority.url, ca_file=str(folder / "root"))
                await call("sign_in", key=key.decode(), email="", binding_id="", binding_key="")
                await call("challenges", url=f"{authority.url}/order", hosts=[HOST])
                await call("validate")
                return await call("finish", key=own.decode(), hosts=[HOST])

            yield authority, attempt
    await runner.cleanup()


@pytest.mark.parametrize("status", ["deactivated", "revoked"])
async def test_a_closed_account_is_named_with_its_remedy(session, status):
    with pytest.raises(AcmeError, match=f"^the account is {status}: delete the Secret"):
        await session[1](account=status)


@pytest.mark.parametrize("status", ["expired", "deactivated", "revoked", "novel"])
@pytest.mark.parametrize(("order", "before"), [("invalid", []), ("pending", ["pending"])])
async def test_an_ended_authorization_ends_the_order_and_blames_no_host(session, status, order, before):
    with pytest.raises(AcmeError, match=f"^the authorization of {HOST} has the status '{status}'$") as raised:
        await session[1](order=[order], authorization=[*before, status])
    assert (raised.value.is_over, raised.value.hosts) == (True, {})


@pytest.mark.parametrize(
    ("order", "authorization", "said", "blamed"),
    [
        (["invalid"], "invalid", "the validation has failed", [HOST]),
        (["invalid"], "valid", "its status is 'invalid'", []),
        (["invalid"], "pending", "its status is 'invalid'", []),
        (["novel"], "pending", "its status is 'novel'", []),
        (["ready", "ready", "expired"], "valid", "its status is 'expired'", []),
        (["404"], "pending", "the order is gone: Expired", []),
        (["pending"], "404", "the order is gone: Expired", []),
    ],
)
async def test_an_order_that_cannot_succeed_is_over(session, order, authorization, said, blamed):
    with pytest.raises(AcmeError, match=f"^{said}$") as raised:
        await session[1](order=order, authorization=[authorization])
    assert (raised.value.is_over, list(raised.value.hosts)) == (True, blamed)


@pytest.mark.parametrize("order", [["ready", "ready", "valid"], ["processing", "valid"], ["valid"]])
async def test_an_authorized_order_is_finished_although_its_authorization_has_expired(session, order):
    authority, attempt = session
    assert await attempt(account="novel", order=order, authorization=["expired"]) == '"chain"'
    assert authority.posted.count("/finalize") == (order[0] == "ready")


@pytest.mark.parametrize(
    ("challenge", "answers"), [("pending", 1), ("novel", 1), ("processing", 0), ("valid", 0), ("invalid", 0)]
)
async def test_a_challenge_is_answered_once(session, challenge, answers):
    authority, attempt = session
    assert await attempt(order=["pending", "valid"], authorization=["pending", "valid"], challenge=challenge)
    assert authority.posted.count("/challenge") == answers
