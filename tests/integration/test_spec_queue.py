"""The queue of `./scripts/conformance --csi` and `--dra`, with a shell script in place of Kubernetes' suite."""

from pathlib import Path

import pytest

from scripts.official.cluster import NotStarted
from scripts.official.drivers.selection import Result
from scripts.official.drivers.spec_queue import SpecQueue

# Like the suite, it passes over all specs once, and reports an interrupted spec before it exits.
SUITE = """
cd "$ORCHESTRA_SPEC_QUEUE"
report() {
    echo '{"state": "'$1'", "seconds": 1, "message": "", "log": "log of '$spec'"}' >running/$spec.$$
    mv running/$spec.$$ ended/$spec
}
trap 'report interrupted; exit 1' INT
for spec in hangs crashes passes; do
    mv waiting/$spec running/$spec.$$ 2>/dev/null || continue
    case $spec in
    hangs) while :; do sleep 0.1; done ;;
    crashes) echo panic; exit 2 ;;
    passes) report passed ;;
    esac
done
"""
# A background job ignores SIGINT, and a shell cannot trap an ignored signal.
COMMAND = ["env", "--default-signal=INT", "sh", "-c", SUITE]


def test_a_spec_that_hangs_or_crashes_fails_alone(tmp_path: Path) -> None:
    ended: dict[str, tuple[Result, str]] = {}

    def record(spec: str, result: Result, log: str) -> None:
        ended[spec] = (result, log)

    SpecQueue(tmp_path, COMMAND, 2, record).run(["hangs", "crashes", "passes"], procs=1, seconds=60)

    assert {spec: (result.state, result.message, log) for spec, (result, log) in ended.items()} == {
        "hangs": ("timedout", "it took more than 2 s", "log of hangs"),
        "crashes": ("crashed", "the suite's process has ended with the status 2", "panic\n"),
        "passes": ("passed", "", "log of passes"),
    }


def test_a_suite_that_cannot_start_is_not_started_again(tmp_path: Path) -> None:
    queue = SpecQueue(tmp_path, ["false"], 60, lambda *_: None)
    with pytest.raises(NotStarted, match=r"process-1\.log"):
        queue.run(["passes"], procs=1, seconds=60)
