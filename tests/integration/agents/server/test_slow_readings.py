"""A measurement that hangs delays one scrape briefly, and takes one thread."""

import threading

from orchestra_agent.server.monitoring import slow_readings
from orchestra_agent.server.monitoring.slow_readings import SlowReadings
from tests.waiting import until


async def test_a_hanging_file_system_holds_up_no_other(monkeypatch):
    monkeypatch.setattr(slow_readings, "WAIT_SECONDS", 0.01)
    answers = threading.Event()
    calls = []

    def hanging() -> int:
        calls.append(1)
        answers.wait()
        return 1

    def missing() -> int:
        raise FileNotFoundError

    readings = SlowReadings[int](may_hang=True)
    jobs = {"hanging": hanging, "missing": missing, "quick": lambda: 2}
    await until(lambda: readings.read(jobs), lambda found: found == {"quick": 2} and calls)
    await readings.read(jobs)
    assert calls == [1]
    answers.set()
    await until(lambda: readings.read(jobs), lambda found: found == {"hanging": 1, "quick": 2})
