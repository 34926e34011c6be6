"""What a destination is told and when, with the default times."""

import random

import pytest

from orchestra.features.diagnosis.control.notifications.stored_state import ChannelState, decode_state
from orchestra.features.diagnosis.control.notifications.tracker import (
    INCIDENTS_MAX,
    ProblemKey,
    Report,
    Severity,
    Timing,
)
from orchestra.features.diagnosis.model.notifications import (
    AFTER_SECONDS_DEFAULT,
    Mute,
    mutes_data,
    read_mutes,
)

TIMING = Timing(AFTER_SECONDS_DEFAULT)


class Timeline:
    def __init__(self):
        self.state = ChannelState()
        self.now = 1_000_000
        self.mutes = []

    def run(self, seconds, *ids, severity=Severity.PROBLEM, is_unknown=False, is_reachable=True):
        """Lets time pass with these problems, and returns the messages."""
        tracker = self.state.tracker
        sent = []
        for _ in range(seconds // 10):
            self.now += 10
            reports = {ProblemKey("shop", each): Report(severity, each, f"at {self.now}") for each in ids}
            mutes = read_mutes(mutes_data(self.mutes), self.now)
            tracker.observe(reports, lambda *_: is_unknown, mutes, TIMING, now=self.now, elapsed=10)
            batch = tracker.due(TIMING, self.now)
            if batch and is_reachable:
                tracker.delivered(batch, self.now)
                sent.append(" ".join([batch.occasion.value, *(each.key.id for each in batch.entries)]))
        return sent


def test_short_problems_are_not_sent_and_close_ones_are_grouped():
    time = Timeline()
    assert time.run(100, "a") + time.run(100) + time.run(100, "a") + time.run(100) == []
    assert time.run(10, "a") + time.run(300, "a", "b") == ["began a b"]
    assert time.run(10, "a") + time.run(300) == ["ended a b"]


def test_a_flapping_problem_is_one_problem():
    time = Timeline()
    assert [each for _ in range(50) for each in time.run(20, "a") + time.run(50)] == ["began a"]
    assert time.run(3600, is_unknown=True) == []
    assert time.run(100) == ["ended a"]


def test_one_reminder_a_day_has_all_that_lasts_and_nothing_is_stored_in_between():
    time = Timeline()
    assert time.run(3600, "a") + time.run(3600, "a", "b") == ["began a", "began b"]
    version = time.state.version()
    assert time.run(3600, "a", "b") == []
    assert time.state.version() == version
    assert time.run(2 * 86400, "a", "b") == ["lasts a b"] * 2


def test_a_warning_is_sent_again_when_it_becomes_a_problem():
    time = Timeline()
    assert time.run(300, "a", severity=Severity.WARNING) == time.run(300, "a") == ["began a"]
    assert time.run(300, "a", severity=Severity.WARNING) + time.run(300, "a") == []


def test_a_mute_expires_and_drops_what_has_ended_meanwhile():
    time = Timeline()
    time.mutes = [Mute("*", "node/n1", time.now + 1000), Mute("other", "*", 0), Mute("shop", "job", 0)]
    assert time.run(500, "node/n1", "node/n1/disk", "node/n10", "job/a") == ["began node/n10"]
    assert time.run(1000, "node/n1/disk", "node/n10", "job/a") == ["began node/n1/disk"]


def test_an_outage_needs_bounded_space():
    time = Timeline()
    for wave in range(4):
        time.run(150, *(f"{wave}-{number}" for number in range(200)), is_reachable=False)
    assert time.state.tracker.waiting == len(time.state.tracker.incidents) == INCIDENTS_MAX


def test_a_namespace_full_of_lasting_problems_silences_no_one_else():
    time = Timeline()
    time.run(300, *map(str, range(2 * INCIDENTS_MAX)))
    keys = ProblemKey("", "node/n1"), ProblemKey("other", "job/a")
    reports = dict.fromkeys(keys, Report(Severity.PROBLEM, "", "", is_urgent=True))
    time.state.tracker.observe(reports, lambda *_: True, (), TIMING, now=time.now, elapsed=10)
    assert time.run(30, is_unknown=True) == ["began node/n1 job/a"]


@pytest.mark.parametrize("seed", range(30))
def test_beginnings_and_ends_alternate_through_outages_and_new_leaders(seed):
    rng = random.Random(seed)
    time = Timeline()
    sent = []
    lasted = set()
    for _ in range(rng.randrange(1, 40)):
        ids = rng.sample("abcde", rng.randrange(4))
        seconds = rng.choice((10, 50, 130, 400))
        sent += time.run(seconds, *ids, is_reachable=rng.random() < 0.4)
        if seconds > TIMING.after:
            lasted.update(ids)
        if rng.random() < 0.3:
            time.state = decode_state(time.state.encode())
    sent += time.run(300)
    assert not time.state.tracker.incidents
    for each in lasted:
        heard = [message.split()[0] for message in sent if each in message.split()]
        assert heard == ["began", "ended"] * max(1, len(heard) // 2)
