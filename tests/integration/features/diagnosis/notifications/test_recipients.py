"""One refused recipient is reported, and the others get each message once."""

import asyncio
import json

import pytest
from aiohttp import web
from aiohttp.test_utils import RawTestServer

from orchestra.base.clock import SystemClock
from orchestra.features.diagnosis.control.notifications.apprise_process import load_service, send
from orchestra.features.diagnosis.control.notifications.messages import Message
from orchestra.features.diagnosis.control.notifications.notifier import Channel
from orchestra.features.diagnosis.control.notifications.recipients import Recipients
from orchestra.features.diagnosis.control.notifications.stored_state import ChannelState, decode_state
from orchestra.features.diagnosis.control.notifications.tracker import Incident, ProblemKey, Report, Severity
from orchestra.features.diagnosis.model.notifications import read_destination
from tests.integration.features.diagnosis.notifications.receiver import receiving

# Apprise imports this module on the Pythons that still have it.
pytestmark = pytest.mark.filterwarnings("ignore:'imghdr' is deprecated:DeprecationWarning")

MESSAGE = Message("failure", "Title", ["text"])


class Later(SystemClock):
    seconds = 0

    def wall_ns(self):
        return super().wall_ns() + self.seconds * 10**9


@pytest.mark.parametrize(
    "form",
    [
        "ntfy://{}/ada/gone5550/zoe",
        "mmost://{}/token?to=ada,gone5550,zoe",
        "hassio://{}/token?to=notify.phone:ada,gone5550,zoe",
    ],
)
async def test_a_refused_target_is_reported_without_its_name(form):
    accepted = []

    async def handle(request):
        text = request.path + await request.text()
        if "5550" in text:
            return web.json_response({}, status=403)
        if "text" in text:
            accepted.append(text)
        return web.json_response({})

    async with RawTestServer(handle) as server:
        failure = await asyncio.to_thread(send, form.format(f"127.0.0.1:{server.port}"), MESSAGE)
    assert len(set(accepted)) == len(accepted) == 2
    assert failure.is_partial
    assert failure.why.startswith("1 of 3 recipients")
    assert "5550" not in failure.why


@pytest.mark.parametrize(
    ("url", "names"),
    [
        ("signal://own.test/+15551234567/+15551111111/+15559999999", ["1...1", "1...9"]),
        ("matrix://token@own.test/#ops/@zoe:own.test", ["o...s", "z...t"]),
        ("tgram://123456789:abcdefg_hijklmnop/100/205:7", ["1...0", "2...5"]),
        ("slack://T1JJ3T3L2/A1BRTD4JD/TIiajkdnlazkcOXrIdevi7FQ/#ops/@zoe", ["o...s", "z...e"]),
        (f"pover://{'u' * 30}@{'a' * 30}/phone/#{'g' * 30}", ["p...e", "g...g"]),
    ],
)
def test_the_other_services_are_split_too(url, names):
    """Nothing here is sent."""
    service = load_service(url)
    recipients = Recipients(service)
    assert recipients.masked_names() == names
    assert [len(service) for _ in recipients.select_each()] == [1, 1]


async def test_the_result_so_far_counts_those_that_have_yet_to_answer_as_failed():
    results = []
    async with receiving() as receiver:
        await asyncio.to_thread(send, f"ntfy://{receiver.address}/ada/zoe", MESSAGE, results.append)
    assert results[0].is_partial
    assert results[1:] == [None]


async def test_the_other_recipients_of_a_mail_get_each_message_once_also_from_the_next_leader():
    mailboxes, is_refused = [], True

    async def serve(reader, writer):
        writer.write(b"220 test\r\n")
        async for line in reader:
            if line.lower().startswith(b"data"):
                writer.write(b"354 go on\r\n")
                await reader.readuntil(b"\r\n.\r\n")
            if b"<bob@" in line and is_refused:
                writer.write(b"550 no such user\r\n")
                continue
            if line.lower().startswith(b"rcpt"):
                mailboxes.append(line.partition(b"<")[2][:3].decode())
            writer.write(b"250 ok\r\n")
        writer.close()

    async def survey_twice(state):
        channel = Channel("mail", destination, state, SystemClock(), lambda: None, lambda _: "")
        await channel.send_due_message()
        await channel.send_due_message()
        return decode_state(state.encode())

    async with await asyncio.start_server(serve, "127.0.0.1", 0) as server:
        address = f"127.0.0.1:{server.sockets[0].getsockname()[1]}"
        url = f"mailto://{address}?from=me@own.test&to=ada@own.test,bob@own.test&cc=zoe@own.test"
        destination = read_destination({"url": url.encode()})
        state = await survey_twice(ChannelState())
        assert mailboxes == ["ada", "zoe"]
        state.tracker.incidents[ProblemKey("", "node/n1")] = Incident(
            Report(Severity.PROBLEM, "node/n1", "down"), 1, confirmed=Severity.PROBLEM, unchanged_seconds=60
        )
        clock = Later()
        channel = Channel("mail", destination, state, clock, lambda: None, lambda _: "")
        await channel.send_due_message()
        assert (await survey_twice(decode_state(state.encode()))).failure == (
            "1 of 3 recipients (b...b@own.test) missed a message: "
            "the mail server refuses the recipient with the code 550"
        )
        assert mailboxes == ["ada", "zoe"] * 2
        is_refused = False
        clock.seconds = 300
        await channel.send_due_message()
        await channel.send_due_message()
    assert (mailboxes[4:], state.failure) == (["bob"], "")


async def test_a_missed_alert_arrives_before_the_next_one_although_another_recipient_keeps_failing():
    got, refused = [], {"bob", "zoe"}

    async def answer(request):
        body = await request.json()
        if body["topic"] in refused:
            return web.Response(status=403)
        got.append((body["topic"], "n1" if "node/n1" in json.dumps(body) else "n2"))
        return web.Response()

    async with RawTestServer(answer) as server:
        destination = read_destination({"url": f"ntfy://127.0.0.1:{server.port}/ada/bob/zoe".encode()})
        state, clock = ChannelState(tested=destination.test), Later()
        channel = Channel("phones", destination, state, clock, lambda: None, lambda _: "")
        for name in ("node/n1", "node/n2"):
            state.tracker.incidents[ProblemKey("", name)] = Incident(
                Report(Severity.PROBLEM, name, f"{name} is down"),
                1,
                confirmed=Severity.PROBLEM,
                unchanged_seconds=60,
            )
            await channel.send_due_message()
            refused.discard("bob")
            clock.seconds += 200
    assert [node for topic, node in got if topic == "bob"] == ["n1", "n2"]
    assert [node for topic, node in got if topic == "ada"] == ["n1", "n2"]
    assert "1 of 3 recipients" in state.failure


async def test_a_missed_alert_stays_owed_when_one_about_another_problem_arrives():
    got, refused = [], {("bob", "n1")}

    async def answer(request):
        body = await request.json()
        delivery = body["topic"], "n1" if "node/n1" in json.dumps(body) else "n2"
        if delivery in refused:
            return web.Response(status=403)
        got.append(delivery)
        return web.Response()

    async with RawTestServer(answer) as server:
        destination = read_destination({"url": f"ntfy://127.0.0.1:{server.port}/ada/bob".encode()})
        state, clock = ChannelState(tested=destination.test), Later()
        channel = Channel("phones", destination, state, clock, lambda: None, lambda _: "")
        for name in ("node/n1", "node/n2"):
            report = Report(Severity.PROBLEM, name, f"{name} is down")
            incident = Incident(report, 1, confirmed=Severity.PROBLEM, unchanged_seconds=60)
            state.tracker.incidents[ProblemKey("", name)] = incident
            await channel.send_due_message()
        assert "1 of 2 recipients" in state.failure
        refused.clear()
        clock.seconds = 300
        await channel.send_due_message()
    assert ([node for topic, node in got if topic == "bob"], state.failure) == (["n2", "n1"], "")


def test_a_stored_failure_of_an_earlier_release_is_not_partial():
    stored = {"tested": "first", "failure": "connection refused", "failing_since": 1, "incidents": []}
    assert not decode_state(json.dumps(stored).encode()).is_partial
