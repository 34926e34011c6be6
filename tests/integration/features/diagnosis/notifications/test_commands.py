"""`orchestra notify` and `status -o json` with a real master, whose one problem is that it has no node."""

import asyncio
import email.policy
import json
import ssl
import sys

from orchestra.base.clock import SystemClock
from orchestra.features.diagnosis.control.notifications.delivery import send_message
from orchestra.features.diagnosis.control.notifications.messages import Message
from orchestra.features.diagnosis.control.notifications.notifier import Channel
from orchestra.features.diagnosis.control.notifications.stored_state import ChannelState
from orchestra.features.diagnosis.model.notifications import read_destination
from orchestra.hosts.local.addresses import free_port
from tests.integration.access.secure_master import typed
from tests.integration.clusters import PATIENT_COMMAND, cluster_of
from tests.integration.features.diagnosis.notifications.receiver import receiving
from tests.serving_certificates import AUTHORITY, made
from tests.waiting import until


async def test_destinations_mutes_and_the_heartbeat():
    async with receiving() as receiver, cluster_of(0) as (cluster, client):
        # This also waits until the new master leads.
        assert not await client.notification_destinations()
        url = f"http://{receiver.address}"

        async def run(line, code=0):
            result, out, err = await typed(f"{line} --server={cluster.server} {PATIENT_COMMAND}")
            assert result == code, out + err
            assert "swordfish" not in out + err
            return out + err

        assert "is one URL" in await run("notify add swordfish", code=2)
        assert "is not supported" in await run("notify add pigeon://swordfish", code=2)
        unclear = f"ntfy://{receiver.address}/swordfish@127.0.0.1:1/alerts"
        assert "%2F" in await run(f"notify add {unclear}", code=2)
        assert "no destinations" in await run("notify list")
        await run(
            "create secret generic orchestra-notify-stored -n kube-system --type=orchestra.dev/notification "
            f"--from-literal=url={unclear}"
        )
        await until(client.notification_destinations)
        assert "invalid: the URL's host is unclear" in await run("notify list")
        await run("notify remove stored")
        assert receiver.paths == []
        assert await run("notify mute node/no-*") == "node/no-* is muted for 60m\n"

        hung = asyncio.create_task(run(f"notify add json://{receiver.address}/hang?rto=600 --name=hung"))
        await until(lambda: "/hang" in receiver.paths)
        assert "test message sent" in await run(
            f"notify add {url}/hook?auth=swordfish --after=1s --title=Home"
        )
        assert receiver.paths[-1] == "/hook?auth=swordfish"
        assert [each["title"] for each in receiver.messages] == ["Home: test message"]
        assert not hung.done()
        hung.cancel()
        await asyncio.gather(hung, return_exceptions=True)
        await run("notify remove hung")

        # Neither mistake harms the destination that works.
        assert "has another URL" in await run(f"notify add {url}/other", code=1)
        assert "only these" in await run(
            f"notify add json://{receiver.address}?colour=red --name=webhook", code=2
        )
        assert await run("notify test") == "webhook: sent\n"

        assert "status 404" in await run(f"notify add {url}/gone?swordfish --name=old --after=1s", code=1)
        (told,) = await until(receiver.problems)
        assert '"old" does not work: it answers with the HTTP status 404' in told
        status = json.loads(await run("status -o json", code=1))
        assert (status["ok"], status["reachable"], status["masters"][0]["leads"]) == (False, True, True)
        assert {each["id"]: each["severity"] for each in status["problems"]}["notification/old"] == "warning"
        assert "failing for" in await run("notify list")

        await run("notify unmute")
        await until(lambda: "has no node" in receiver.problems()[-1])
        assert "deployment/web in shop is muted until" in await run(
            "notify mute deploy/web -n shop --forever"
        )
        await run(f"notify heartbeat {url}/alive")
        assert "/alive" in receiver.paths
        assert "swordfish" not in str(receiver.messages)


async def test_a_tested_url_without_a_server_is_invalid_before_a_message_is_due():
    destination = read_destination({"url": b"ntfy://alerts"})
    state = ChannelState(tested=destination.test)
    channel = Channel("old", destination, state, SystemClock(), lambda: None, lambda _: "")
    async with asyncio.timeout(60):
        await channel.run()
    assert channel.is_invalid
    assert "ntfys://ntfy.sh/TOPIC" in state.failure


async def test_checking_a_url_sends_nothing():
    async with receiving() as receiver:
        assert await send_message(f"ntfy://{receiver.address}/topic", None) is None
    assert receiver.paths == []


async def test_status_is_json_also_without_a_cluster():
    code, out, _ = await typed(f"status -o json --server=127.0.0.1:{free_port()}")
    status = json.loads(out)
    assert (code, status["ok"], status["reachable"], status["problems"]) == (3, False, False, [])


async def test_ntfy_gets_whole_entries_within_its_limit():
    async with receiving() as receiver:
        entry = "größer " * 50 + "end"
        message = Message("failure", "Title", [entry] * 100)
        assert await send_message(f"ntfy://{receiver.address}/topic?mode=private", message) is None
    (sent,) = receiver.messages
    *entries, rest = sent["message"].split("\n\n")
    assert len(sent["message"].encode()) <= 4096
    assert (set(entries), rest) == ({entry}, f"... and {100 - len(entries)} more: orchestra status")


async def test_the_authorities_of_the_machine_are_trusted(tmp_path, monkeypatch):
    authority = made("Home", None, AUTHORITY)
    (tmp_path / "ca.crt").write_bytes(authority.pem)
    (tmp_path / "server.pem").write_bytes(made("ntfy", authority, hosts=["127.0.0.1"]).with_key)
    tls = ssl.create_default_context(ssl.Purpose.CLIENT_AUTH)
    tls.load_cert_chain(tmp_path / "server.pem")
    for name in ("REQUESTS_CA_BUNDLE", "CURL_CA_BUNDLE"):
        monkeypatch.delenv(name, raising=False)
    async with receiving(is_reachable=False) as receiver:
        await receiver.start(tls)
        url, message = f"https://{receiver.address}/hook", Message("info", "Title", ["text"])
        assert "not trusted" in (await send_message(url, message)).why
        monkeypatch.setenv("SSL_CERT_FILE", str(tmp_path / "ca.crt"))
        assert await send_message(url, message) is None


async def test_a_dead_master_sends_nothing_more():
    """Otherwise its message could follow those of the next leader."""
    async with receiving() as receiver:
        url = f"json://{receiver.address}/hang?rto=3600"
        program = (
            f"import asyncio; from {send_message.__module__} import send_message; "
            f"asyncio.run(send_message({url!r}, ('info', 'Title', ['text'])))"
        )
        master = await asyncio.create_subprocess_exec(sys.executable, "-c", program)
        await until(lambda: receiver.paths)
        master.kill()
        await master.wait()
        await until(lambda: not any(each.transport for each in receiver.runner.server.connections))


async def test_mail():
    mails = []

    async def serve(reader, writer):
        writer.write(b"220 test\r\n")
        async for line in reader:
            if line.lower().startswith(b"data"):
                writer.write(b"354 go on\r\n")
                data = await reader.readuntil(b"\r\n.\r\n")
                mails.append(email.message_from_bytes(data[:-3], policy=email.policy.default))
            writer.write(b"250 ok\r\n")
        writer.close()

    message = Message("failure", "Title", ["a <b> c"])
    async with await asyncio.start_server(serve, "127.0.0.1", 0) as server:
        url = f"mailto://127.0.0.1:{server.sockets[0].getsockname()[1]}?from=a@example.org&to=b@example.org"
        assert await send_message(url, message) is None
    (mail,) = mails
    assert (mail["Subject"], mail.get_body(("plain",)).get_content().strip()) == ("Title", "a <b> c")
    assert (await send_message(url, message)).why == "connection refused"
