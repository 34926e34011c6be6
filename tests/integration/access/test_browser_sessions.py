"""A browser's session has its user's rights and no longer life, and the service Insight keeps to rights."""

import aiohttp
import pytest

from orchestra.aio.rpc.contract import CallError
from orchestra.base.errors import Forbidden, Unauthorized
from orchestra.client import Credentials
from orchestra.objects.kinds import SERVICE_ACCOUNT
from orchestra.pb import insight_v1_pb2 as insight
from orchestra.security.access.authn.browser_sessions import SESSIONS_MAX
from tests.integration.access.secure_master import secure_master
from tests.waiting import until


@pytest.fixture
async def master(tmp_path):
    async with secure_master(tmp_path) as running:
        yield running


async def ask(master, method, path, token, json=None):
    async with (
        aiohttp.ClientSession(headers={"authorization": f"Bearer {token}"}) as http,
        http.request(method, f"http://{master.address}/dashboard/{path}", json=json) as response,
    ):
        return response.status, await response.json()


async def signed_in(master, client, ttl_seconds=0):
    """Returns a client with the token of a new session."""
    _, answer = await ask(master, "POST", "session", (await client.create_session(ttl_seconds)).code)
    token = answer["token"]
    return master.client(Credentials(await master.owner.authorities(), token=token)), token


async def user(master, name, **options):
    made = await master.owner.create_user(name, **options)
    return master.client(Credentials(made.certificate.authorities, token=made.token))


async def test_a_session_is_its_user_and_is_no_user_in_the_list(master):
    ada = await user(master, "ada", groups=["dev"])
    session, _ = await signed_in(master, ada)
    assert await session.whoami() == await ada.whoami()
    assert [each.name for each in await master.owner.list_credentials()] == ["ada"]


async def test_a_session_ends_with_its_own_time_and_with_its_users(master):
    brief, _ = await signed_in(master, master.owner, 5)
    inherited, _ = await signed_in(master, await user(master, "ada", ttl_seconds=5))

    async def refusal(client):
        with pytest.raises(Unauthorized) as raised:
            await until(client.whoami, lambda _: False)
        return raised.value.message

    for client in (brief, inherited):
        assert "run `orchestra dashboard`" in await refusal(client)


async def test_neither_a_session_nor_an_account_nor_an_impersonator_gets_a_session(master):
    session, token = await signed_in(master, master.owner)
    account = (await until(lambda: master.run("create token default"), lambda said: said[0] == 0))[1].strip()
    authorities = await master.owner.authorities()
    for client in (
        session,
        master.client(Credentials(authorities, token=account)),
        master.client(Credentials(as_user="system:local:root")),
    ):
        with pytest.raises(Forbidden, match="only a person"):
            await client.create_session()
    assert (await ask(master, "POST", "session", token))[0] == 401


async def test_only_its_user_ends_a_session_and_too_many_end_an_old_one(master):
    ada, eve = await user(master, "ada"), await user(master, "eve")
    session, token = await signed_in(master, ada)
    await eve.end_session(token.partition(".")[0])
    codes = [(await ada.create_session()).code for _ in range(SESSIONS_MAX + 3)]
    assert (await session.whoami()).name == "ada"
    assert [(await ask(master, "POST", "session", code))[0] for code in codes].count(200) == SESSIONS_MAX - 1


async def test_not_even_the_owner_writes_or_copies_the_history(master):
    for credentials in (Credentials(), Credentials(as_user="system:apiserver")):
        stub = master.stub(insight, "Insight", credentials)
        with pytest.raises(CallError, match="only masters"):
            await stub.AddMarks(insight.HistoryPart())
        with pytest.raises(CallError, match="only masters"):
            await anext(aiter(stub.CopyHistory(insight.CopyRequest())))


async def test_what_a_master_creates_at_its_start_is_nobodys_change(master):
    await master.good("create namespace shop")
    stub = master.stub(insight, "Insight", Credentials())
    await until(lambda: master.owner.list(SERVICE_ACCOUNT, "shop"), lambda page: page.items)

    async def changed():
        marks = (await stub.History(insight.HistoryRequest())).marks
        return [each.subject.name for each in marks if each.type == insight.Mark.CHANGE]

    assert await until(changed, lambda names: "shop" in names) == ["shop"]


async def test_an_answer_has_only_what_its_caller_may_list(master):
    await master.good("create deployment web --image=web")
    await master.good("create role pods --verb=list --resource=pods")
    await master.good("create rolebinding ada --role=pods --user=ada")
    await master.good("run alone --image=web")
    _, token = await signed_in(master, await user(master, "ada"))

    async def overview(query):
        return await until(
            lambda: ask(
                master, "GET", f"insight/v1/overview?applications.limit=9&nodes.limit=9&{query}", token
            ),
            lambda answer: answer[0] == 200,
        )

    _, own = await overview("namespace=default")
    assert [card["ref"]["name"] for card in own["cards"]] == ["alone"]
    assert {"deployments", "members", "nodes"} <= set(own["summary"]["hidden"])
    assert not {"masters", "nodes"} & own["summary"].keys()
    _, everywhere = await overview("")
    assert "cards" not in everywhere
    assert everywhere["summary"].keys() == {"hidden", "badSites"}
    why = "insight/v1/why?group=apps&kind=Deployment&namespace=default&name=web"
    assert (await ask(master, "GET", why, token))[0] == 403
    assert (await ask(master, "GET", "insight/v1/claims?claims=default/data", token))[0] == 403
    assert (await ask(master, "POST", "compose/v1/image?image=web", token))[0] == 403
    pasted = {"compose": "services: {web: {image: web}}", "name": "web"}
    for query, refused in (("", "pods in all namespaces"), ("namespace=default", "persistentvolumeclaims")):
        status, answer = await ask(master, "POST", f"compose/v1/plan?{query}", token, json=pasted)
        assert (status, refused in answer["message"]) == (403, True)


@pytest.mark.parametrize(
    ("path", "status"),
    [
        ("insight/v1/overview?nodes.limit=-1", 400),
        ("insight/v1/overview?nodes.limit=999", 400),
        ("insight/v1/history?since=soon", 400),
        ("insight/v1/history?since=NaN&until=-Infinity", 200),
        ("insight/v1/why?kind=Pod", 400),
        ("insight/v1/why?kind=Pod&namespace=default&name=x", 404),
        ("insight/v1/claims?claims=data", 400),
        ("insight/v1/claims?claims=default/absent", 200),
        pytest.param("insight/v1/claims?" + "claims=a/b&" * 101, 400, id="too-many-claims"),
        ("handler.py", 404),
        ("lib/%2e%2e/%2e%2e/handler.py", 404),
        # This checks the code of a link, and a session's token is no such code.
        ("session", 401),
    ],
)
async def test_a_wrong_request_gets_a_status(master, path, status):
    _, token = await signed_in(master, master.owner)
    answer = await until(lambda: ask(master, "GET", path, token), lambda answer: answer[0] != 503)
    assert answer[0] == status


async def test_a_session_refuses_other_methods(master):
    assert (await ask(master, "PUT", "session", ""))[0] == 405
