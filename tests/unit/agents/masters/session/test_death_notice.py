"""When a spawner sends its agent's death notice, and how it reads the frames of the answer."""

from orchestra.aio.rpc.limits import SESSION_KEEPALIVE
from orchestra_agent.runtime.spawner.server.agent_pulse import PULSE_S, AgentPulse
from orchestra_agent.runtime.spawner.server.death_notice import DeathNotice, read_frames


def test_nothing_is_sent_without_a_call_or_when_an_agent_is_back() -> None:
    empty = DeathNotice()
    empty.schedule()
    assert not empty.due
    back = DeathNotice("127.0.0.1", 1, b"x")
    back.schedule()
    back.send(agent_is_back=True)
    assert not back.due


def test_incomplete_frames_are_left() -> None:
    settings = bytes.fromhex("000006040000000000000100000064")
    headers = bytes.fromhex("000002010400000001") + b"xx"
    message = bytes.fromhex("000005000000000001") + bytes(5)
    last = bytes.fromhex("000001010500000001") + b"x"
    found = read_frames(settings + headers + message + last[:8])
    assert (found.has_message, found.call_ended, found.length) == (
        True,
        False,
        len(settings + headers + message),
    )
    assert found.reply == bytes.fromhex("000000040100000000")
    assert read_frames(last).call_ended
    refused = read_frames(headers + last)
    assert (refused.has_message, refused.call_ended) == (False, True)


def test_a_ping_is_answered_with_its_payload() -> None:
    ping = bytes.fromhex("000008060000000000") + b"12345678"
    assert read_frames(ping).reply == bytes.fromhex("000008060100000000") + b"12345678"
    assert read_frames(bytes.fromhex("000008060100000000") + b"12345678").reply == b""


def test_only_the_silence_of_an_agent_with_a_session_earns_a_notice() -> None:
    pulse = AgentPulse()
    assert not pulse.timeouts(100.0)
    pulse.record(100.0, has_session=True)
    assert not pulse.take_due_notice(100.0 + PULSE_S * 1.5)
    # The leader may end the session this early.
    assert pulse.take_due_notice(100.0 + SESSION_KEEPALIVE.timeout_ms / 1000 - 0.5)
    assert not pulse.take_due_notice(200.0)
    pulse.record(200.0, has_session=False)
    assert not pulse.take_due_notice(300.0)
    assert pulse.take_due_detach(300.0)
    assert not pulse.timeouts(300.0)


def test_a_resumed_agent_is_steady_only_after_a_while_with_a_session() -> None:
    pulse = AgentPulse()
    for _ in range(10):
        pulse.record(100.0, has_session=True)
    assert pulse.is_steady
    assert pulse.take_due_notice(110.0)
    # It does not know yet that its session has ended.
    pulse.record(110.0, has_session=True)
    assert not pulse.is_steady
