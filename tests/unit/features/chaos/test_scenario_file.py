import random

import pytest

from orchestra.base.examples import example_files
from orchestra.features.chaos.engine.scenario import FaultStep, Limits, Wait, unrolled, violations
from orchestra.features.chaos.engine.scenario_file import InvalidScenario, parse_scenario
from orchestra.features.chaos.engine.targets import Target
from orchestra.objects.probe_traffic import Traffic
from orchestra.pb.faults_v1_pb2 import FaultSpec

FULL = """\
seed: 7
namespace: shop
probes:
  - web
  - {service: db, port: 5432, path: "", longest-gap: 1m, failed-requests: 3}
steps:
  - delay: random-node  # café
    by: 150ms
    peers: [node/n1, m1]
    for: 1m30s
    background: true
  - repeat: 2
    steps:
      - {partition: deploy/web, one-way: out, reject: true, peers: n2}
      - wait: 500ms
  - {loss: leader, rate: 2.5%}
  - {power-off: no, spare-master: true}
expect: {longest-gap: 2s, failed-requests: 5%, recovery: 40s}
"""


def test_every_key():
    scenario = parse_scenario(FULL.encode(), "s.yaml")
    assert (scenario.seed, scenario.namespace, scenario.recovery) == (7, "shop", 40)
    assert [tuple(probe) for probe in scenario.probes] == [
        (4, "web", 0, None, Limits(2, None, 0.05)),
        (5, "db", 5432, "", Limits(60, 3, None)),
    ]
    delay = FaultSpec(kind=FaultSpec.DELAY, delay_ms=150, peers=["n1", "m1"])
    cut = FaultSpec(kind=FaultSpec.PARTITION, direction=FaultSpec.OUT, reject=True, peers=["n2"])
    assert list(unrolled(scenario.steps)) == [
        FaultStep(7, Target("random-node"), delay, 90, background=True),
        *[FaultStep(14, Target("deployment", "web"), cut, 30), Wait(0.5)] * 2,
        FaultStep(16, Target("leader"), FaultSpec(kind=FaultSpec.LOSS, loss=0.025), 30),
        FaultStep(17, Target("", "no"), FaultSpec(kind=FaultSpec.POWER_OFF), 30, spare_master=True),
    ]


@pytest.mark.parametrize("encoding", ["utf-8-sig", "utf-16", "utf-32"])
def test_files_from_windows(encoding):
    data = FULL.replace("\n", "\r\n").encode(encoding)
    assert parse_scenario(data, "s.yaml") == parse_scenario(FULL.encode(), "s.yaml")


def test_the_example():
    assert parse_scenario(example_files()["chaos-scenario.yaml"].read_bytes(), "example").probes


@pytest.mark.parametrize(
    ("text", "message"),
    [
        ("", "1: the file is empty"),
        ("- kill: n1", "1: a scenario must be a mapping"),
        ("apiVersion: v1\nkind: Pod", "1: this is a manifest"),
        ("seed: 1", "1: `steps` is missing"),
        ("steps: []", "1: steps: must be a list"),
        ("steps: [wait: 1s]\n---\nsteps: []", "3: a second document"),
        ("steps: [wait: 1s]\nsteps: [wait: 2s]", "2: "),
        ("steps: [wait: 1s]\nexpcet: {}", '2: a scenario has no key "expcet": did you mean "expect"?'),
        ("steps: [wait: 1s]\nexpect: {longest-gap: 1s}", "2: expectations about requests need `probes`"),
        ("steps: [wait: 1s]\nseed: true", "2: seed: must be a whole number"),
        ("steps: [wait: 1s]\nprobes: [{service: a, path: x}]", "2: path: must be the path of a URL"),
        ("steps: [wait: 1s]\nprobes: [{port: 80}]", "2: `service` is missing"),
        ("steps:\n- wait: 5", '2: wait: "5" is not a duration'),
        ("steps:\n- wait: -1s", "2: wait: must be from 1ms to 1h"),
        ("steps:\n- poweroff: n1", 'did you mean "power-off"?'),
        ("steps:\n- kill:", "2: kill: the value is missing"),
        ("steps:\n- kill: service/a", '2: kill: "service/a" is not a target'),
        ("steps:\n- kill: n1\n  wait: 1s", "2: kill and wait need a step each"),
        ("steps:\n- kill: n1\n  peers: [n2]", '3: the step kill has no key "peers"'),
        ("steps:\n- partition: n1\n  peers: [leader]", "3: peers: a peer must be the name"),
        ("steps:\n- delay: n1", "2: `by` is missing"),
        ("steps:\n- {delay: n1, by: 1m}", "2: a delay must be from 1 ms to 10 s"),
        ("steps:\n- {loss: n1, rate: 0.2}", '2: rate: "0.2" is not a percentage'),
        ("steps:\n- {repeat: 9999, steps: [{repeat: 9999, steps: [wait: 1s]}]}", "more than 10000 steps"),
    ],
)
def test_mistakes(text, message):
    with pytest.raises(InvalidScenario) as raised:
        parse_scenario(text.encode(), "s.yaml")
    (line,) = raised.value.lines
    assert line.startswith("s.yaml:")
    assert message in line


def test_all_mistakes_are_reported_at_once():
    with pytest.raises(InvalidScenario) as raised:
        parse_scenario(FULL.replace("150ms", "soon").replace("40s", "40").encode(), "s")
    assert [line.split(":")[1] for line in raised.value.lines] == ["8", "18"]


ODD_VALUES = (
    "", "~", "[]", "{}", "[[1]]", "{a: b}", "-1", "0", "1e999", ".nan", "9" * 5000, "true", "2001-01-01", "1h",
    "999999h", "0s", "101%", "nan%", "²%", "%", '"\\0"', '"\\ud800"', '"\\e[2J"', "/", "a/", "&a [*a]", "*a",
    "!!binary AA==", "!x y", "{<<: 1}", "{1: 2}", "{[1]: 2}", "x" * 300, "leader", "[wait: 1s]",
)  # fmt: skip


@pytest.mark.parametrize("seed", range(4))
def test_a_damaged_file_is_accepted_or_gets_a_message(seed):
    choices = random.Random(seed)
    words = FULL.replace(",", " ,").replace("}", " }").replace("\n", " \n").split(" ")
    values = [index + 1 for index, word in enumerate(words) if word.endswith(":")]
    for _ in range(400):
        damaged = list(words)
        for _ in range(choices.randint(1, 3)):
            position = choices.choice(values) if choices.random() < 0.8 else choices.randrange(len(words))
            damaged[position] = choices.choice(ODD_VALUES if choices.random() < 0.7 else words)
        data = bytearray(" ".join(damaged).encode())
        if choices.random() < 0.1:
            data[choices.randrange(len(data))] = choices.randrange(256)
        try:
            assert list(unrolled(parse_scenario(bytes(data), "s").steps))
        except InvalidScenario as invalid:
            lines = invalid.lines
            assert lines
            assert all(line.split(":")[1].isdecimal() and len(line) < 600 for line in lines), lines


def test_a_share_of_failed_requests_counts_only_at_the_end():
    traffic = Traffic(10, 200, {"timed out": 20}, 3.5, ())
    assert not list(violations(Limits(3.5, 20, 0.1), traffic, is_final=True))
    assert not list(violations(Limits(failed_share=0.05), traffic, is_final=False))
    assert list(violations(Limits(2, 19, 0.05), traffic, is_final=True)) == [
        "no request succeeded for 3.50 s; longest-gap is 2 s",
        "20 of 200 requests failed; failed-requests is 19",
        "20 of 200 requests failed (10.0%); failed-requests is 5%",
    ]
