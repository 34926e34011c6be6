"""An agent's identity and its pods' tokens, against a real master."""

import time

import pytest

from orchestra.client import Credentials
from orchestra.objects.pods.token_volume import for_agent
from orchestra.pb import identity_v1_pb2 as pb
from orchestra.security.auth.tokens import parse_join_string
from orchestra_agent.masters.identity.node_identity import NodeIdentity
from orchestra_agent.settings import AgentSettings
from orchestra_agent.volumes.directory import PodDirectory
from orchestra_agent.volumes.tokens.node_tokens import NodeTokens
from orchestra_agent.volumes.tokens.pod_tokens import PodTokens
from tests.integration.access.secure_master import secure_master
from tests.unit.store import samples
from tests.variants import exhaustive_except
from tests.waiting import until


async def dial(identity, master):
    async with identity.dial(master.address):
        return identity.tls


def identity_at(folder, join=None):
    return NodeIdentity(AgentSettings("n1", ["127.0.0.1:7070"], folder, join=join, joins_locally=True))


async def join_string(master):
    return parse_join_string((await master.owner.create_join_token()).join_string)


@pytest.mark.parametrize("flags", [(), ("--insecure",)])
async def test_an_agent_follows_its_owner_to_a_new_cluster_on_the_same_machine(master, tmp_path, flags):
    identity = identity_at(tmp_path)
    before = await dial(identity, master)
    async with secure_master(tmp_path / "other", *flags) as other:
        with pytest.raises(ConnectionRefusedError):
            await dial(identity, other)
        assert await dial(identity, other) != before
    assert (identity.tls is None) == bool(flags)


async def test_a_node_with_a_join_string_never_falls_back_to_plain_text(master, tmp_path):
    await dial(identity_at(tmp_path, await join_string(master)), master)
    identity = identity_at(tmp_path)
    async with secure_master(tmp_path / "other", "--insecure") as other:
        for _ in range(2):
            with pytest.raises(ConnectionRefusedError, match="does not speak TLS"):
                await dial(identity, other)


@pytest.mark.parametrize(
    "file", exhaustive_except(["node.key", "state.json"], ["node.key", "node.crt", "ca.crt", "state.json"])
)
async def test_a_node_with_an_emptied_file_joins_again(master, tmp_path, file):
    join = await join_string(master)
    before = await dial(identity_at(tmp_path, join), master)
    (tmp_path / "identity" / file).write_bytes(b"")
    with pytest.raises(ConnectionRefusedError, match="key is damaged"):
        await dial(NodeIdentity(AgentSettings("n1", [master.address], tmp_path)), master)
    with pytest.raises(ConnectionRefusedError, match="orchestra revoke node/n1"):
        await dial(identity_at(tmp_path, join), master)
    await master.good("revoke node/n1")
    join = await join_string(master)
    assert (await dial(identity_at(tmp_path, join), master)).key != before.key


@pytest.mark.parametrize("estimate", [0, 2**62])
async def test_a_master_corrects_a_nodes_estimate_of_its_time(master, tmp_path, estimate):
    identity = identity_at(tmp_path)
    tls = await dial(identity, master)
    calls = master.stub(pb, "Identity", Credentials(tls.authorities, tls.certificate, tls.key))
    before = int(time.time())
    request = pb.RenewRequest(version=identity.state.version, master_seconds=estimate)
    (answer,) = [each async for each in calls.Renew(request)]
    assert before <= answer.master_seconds <= time.time()
    assert not answer.certificate


async def test_a_pods_token_is_renewed_after_half_an_hour_and_after_a_clock_jump(
    master, tmp_path, monkeypatch
):
    identity, pod = identity_at(tmp_path), samples.pod("p")
    tls = await dial(identity, master)
    identity.calls = master.stub(pb, "Identity", Credentials(tls.authorities, tls.certificate, tls.key))
    await master.owner.create(samples.node("n1"))
    pod.spec.nodeName = "n1"
    pod.spec.tolerations.add(operator="Exists")
    tokens = PodTokens(
        for_agent(await master.owner.create(pod)),
        NodeTokens(identity),
        PodDirectory(tmp_path / "p"),
        "",
        pytest.fail,
        pytest.fail,
    )
    tokens.start()
    await until(tokens.first_attempt_done.is_set)
    seen, clock = [], time.clock_gettime_ns
    for minutes in (0, 20, 31):
        monkeypatch.setattr(
            time, "clock_gettime_ns", lambda which, ahead=minutes * 60 * 10**9: clock(which) + ahead
        )
        await tokens.refresh()
        seen.append((tokens.folder / "token").read_text())
    assert seen[0] == seen[1] != seen[2]
    identity.master_clock.correct(0)
    await tokens.refresh()
    assert (tokens.folder / "token").read_text() not in seen
    assert tokens.folder.stat().st_mode & 0o777 == 0o700
    tokens.remove()
    assert not tokens.folder.exists()
