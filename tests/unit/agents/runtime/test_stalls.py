"""When a silent spawner counts as unresponsive, and when it is only slow."""

from collections.abc import Callable

import pytest

from orchestra_agent.runtime.stalls import ProcessSample, Stall


def seconds_until(holds: Callable[[Stall], object], sample_at: Callable[[int], ProcessSample]) -> int | None:
    stall = Stall()
    for second in range(1, 1000):
        stall.add_second(sample_at(second))
        if holds(stall):
            return second
    return None


@pytest.mark.parametrize(
    ("sample_at", "unresponsive_s", "word", "continued_s"),
    [
        (lambda second: ProcessSample("T", 7), 3, "stopped", 60),
        (lambda second: ProcessSample("t", 7), 3, "stopped", None),
        (lambda second: ProcessSample("D", 7), 20, "blocked", None),
        (lambda second: ProcessSample("S", 7), 20, "blocked", None),
        (lambda second: ProcessSample(), 20, "blocked", None),
        # It waits for a CPU, or spins.
        (lambda second: ProcessSample("R", 7), 60, "busy", None),
        # Each write to a slow card takes 15 s.
        (lambda second: ProcessSample("D", second // 15), 60, "busy", None),
        # strace stops it at each system call.
        (lambda second: ProcessSample("t", second), 60, "busy", None),
    ],
)
def test_the_less_a_spawner_does_the_sooner_it_is_unresponsive(
    sample_at: Callable[[int], ProcessSample], unresponsive_s: int, word: str, continued_s: int | None
) -> None:
    assert seconds_until(lambda stall: stall.problem, sample_at) == unresponsive_s
    assert seconds_until(lambda stall: word in stall.problem, sample_at) == unresponsive_s
    assert seconds_until(lambda stall: stall.should_continue, sample_at) == continued_s
    assert seconds_until(lambda stall: stall.should_replace, sample_at) == 180


def test_a_spawner_gets_its_full_time_after_its_disk_is_back() -> None:
    def is_replaced(stall: Stall) -> bool:
        if stall.silent_s <= 500:
            stall.excuse()
        return stall.should_replace

    assert seconds_until(is_replaced, lambda _: ProcessSample("D")) == 680
