import pytest

from orchestra.base.errors import UsageError
from orchestra.cli.flags import GLOBAL_FLAGS, Flag, parse, parse_duration, split_verb

FLAGS = (
    *GLOBAL_FLAGS,
    Flag("output", "", "o"),
    Flag("all-namespaces", "", "A", type="bool"),
    Flag("watch", "", "w", type="bool"),
    Flag("wait", "", type="bool", default=True),
    Flag("replicas", "", type="int", default=1),
    Flag("timeout", "", type="duration"),
    Flag("filename", "", "f", type="list"),
    Flag("env", "", type="array"),
    Flag("dry-run", "", default="none", implied_value="client", choices=("none", "client", "server")),
)


@pytest.mark.parametrize(
    ("line", "words", "options"),
    [
        ("pods", ["pods"], {}),
        ("pods -o wide web", ["pods", "web"], {"output": "wide"}),
        ("-owide pods", ["pods"], {"output": "wide"}),
        ("-o=wide pods", ["pods"], {"output": "wide"}),
        ("--output=wide pods", ["pods"], {"output": "wide"}),
        ("--output wide pods", ["pods"], {"output": "wide"}),
        ("-Aw pods", ["pods"], {"all_namespaces": True, "watch": True}),
        ("-Awo yaml pods", ["pods"], {"all_namespaces": True, "watch": True, "output": "yaml"}),
        ("-n shop pods", ["pods"], {"namespace": "shop"}),
        ("pods -nshop", ["pods"], {"namespace": "shop"}),
        ("--wait=false x", ["x"], {"wait": False}),
        ("--wait=true x", ["x"], {"wait": True}),
        ("-w=false x", ["x"], {"watch": False}),
        ("--replicas=-1", [], {"replicas": -1}),
        ("--replicas 3", [], {"replicas": 3}),
        ("--timeout 1m30s", [], {"timeout": 90.0}),
        ("-f a.yaml,b.yaml -f c", [], {"filename": ["a.yaml", "b.yaml", "c"]}),
        ("-f - x", ["x"], {"filename": ["-"]}),
        ("--env A=1,2 --env B=3", [], {"env": ["A=1,2", "B=3"]}),
        ("--dry-run x", ["x"], {"dry_run": "client"}),
        ("--dry-run=server x", ["x"], {"dry_run": "server"}),
        ("-v x", ["x"], {"v": 1}),
        ("-vv x", ["x"], {"v": 2}),
        ("-v 6 x", ["x"], {"v": 6}),
        ("-v=6 x", ["x"], {"v": 6}),
        ("-v6 x", ["x"], {"v": 6}),
        ("x -", ["x", "-"], {}),
    ],
)
def test_flags_may_be_anywhere(line: str, words: list[str], options: dict[str, object]) -> None:
    parsed = parse(FLAGS, line.split())
    assert parsed.arguments == words
    assert {name: getattr(parsed.options, name) for name in options} == options


def test_words_after_two_dashes_are_not_parsed() -> None:
    parsed = parse(FLAGS, ["name", "-o", "yaml", "--", "sh", "-c", "--x"])
    assert (parsed.arguments, parsed.trailing_arguments) == (["name"], ["sh", "-c", "--x"])
    assert parse(FLAGS, ["name"]).trailing_arguments is None
    assert parse(FLAGS, ["name", "--"]).trailing_arguments == []


@pytest.mark.parametrize(
    ("line", "said"),
    [
        ("--wacth", "unknown flag: --wacth, did you mean --watch?"),
        ("--zzz", "unknown flag: --zzz"),
        ("-x", "unknown shorthand flag: 'x' in -x"),
        ("-wx", "unknown shorthand flag: 'x' in -wx"),
        ("--output", "flag needs an argument: --output"),
        ("-o", "flag needs an argument: -o"),
        ("--replicas=99999999999", 'invalid argument "99999999999" for "--replicas": must be between -2147483648 and 2147483647'),
        ("--timeout=" + "9" * 400 + "h", f'invalid argument "{"9" * 400}h" for "--timeout": must be less than 292 years'),
        ("--replicas=many", 'invalid argument "many" for "--replicas": must be a whole number'),
        ("--wait=perhaps", 'invalid argument "perhaps" for "--wait": must be true or false'),
        ("--timeout=soon", 'invalid argument "soon" for "--timeout": "soon" is not a duration: write it like 30s, 5m or 1h30m'),
        ("--dry-run=maybe", 'invalid argument "maybe" for "--dry-run": must be one of none, client, server'),
    ],
)  # fmt: skip
def test_wrong_lines_are_refused(line: str, said: str) -> None:
    with pytest.raises(UsageError) as raised:
        parse(FLAGS, line.split())
    assert str(raised.value) == said


@pytest.mark.parametrize(
    ("text", "seconds"),
    [("5s", 5), ("1m30s", 90), ("2h", 7200), ("500ms", 0.5), ("0", 0), ("30", 30), ("-1s", -1), ("1.5m", 90)],
)
def test_durations(text: str, seconds: float) -> None:
    assert parse_duration(text) == seconds


@pytest.mark.parametrize(
    "text", ["", "s", "5 s", "5x", "1m30", "--1s", pytest.param("9" * 10**6 + "x", id="long")]
)
def test_invalid_durations(text: str) -> None:
    with pytest.raises(ValueError, match="is not a duration"):
        parse_duration(text)


@pytest.mark.parametrize(
    ("line", "verb", "rest"),
    [
        ("get pods", "get", "pods"),
        ("-n shop get pods", "get", "-n shop pods"),
        ("--namespace=shop get pods", "get", "--namespace=shop pods"),
        ("--server h:1 -v get pods", "get", "--server h:1 -v pods"),
        ("-v 2 get pods", "get", "-v 2 pods"),
        ("--v 2 get pods", "get", "--v 2 pods"),
        ("--help", "", "--help"),
        ("-- x", "", "-- x"),
        ("", "", ""),
    ],
)
def test_verb_is_the_first_argument(line: str, verb: str, rest: str) -> None:
    assert split_verb(GLOBAL_FLAGS, line.split()) == (verb, rest.split())


def test_given_list_replaces_the_default() -> None:
    flag = Flag("master", "", type="list", default=["a"])
    assert parse((flag,), ["--master=b,c"]).options.master == ["b", "c"]
    assert parse((flag,), []).options.master == ["a"]
