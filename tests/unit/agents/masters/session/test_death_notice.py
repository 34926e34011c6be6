"""When a spawner sends its agent's death notice, and how it reads the frames of the answer."""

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
