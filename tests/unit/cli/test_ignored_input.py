"""No command that changes something accepts a flag or an argument, and then ignores it."""

import io

import pytest

from orchestra.base.errors import UsageError
from orchestra.cli import ignored_input
from orchestra.cli.flags import GLOBAL_FLAGS, parse
from orchestra.cli.ignored_input import is_among, is_lenient, parse_rule, refuse_ignored_input
from orchestra.cli.main import find_command, run
from tests.unit.cli.every_command import every_command
from tests.unit.cli.flag_readers import words_read_by

COMMANDS = {command.name: command for command in every_command()}
CHANGING = [
    each for name, each in COMMANDS.items() if (each.run or each.run_standalone) and not is_lenient(name)
]
# The Session reads the first three. The others ask for what happens anyway, or only concern the output.
NEED_NO_READER = {"all-namespaces", "field-manager", "quiet", "ansi", "progress", "compatibility"}
NEED_NO_READER_IN = {
    "compose cp": {"archive"},
    "compose down": {"remove-orphans"},
    # A generated object has no unknown fields, and a token can only be bound to a pod.
    "create": {"validate", "bound-object-kind"},
    # It passes its flags on in a loop.
    "up": {"node-eviction-grace"},
}
# These have no use for -n, but nobody would expect it to limit them.
ACCEPT_NAMESPACE = ("exposure", "image load", "image save", "push")


def refusal(line):
    command, words = find_command(line.split())
    try:
        refuse_ignored_input(command, parse((*command.flags, *GLOBAL_FLAGS), words))
    except UsageError as error:
        return str(error)
    return ""


def test_the_code_of_each_command_reads_each_of_its_flags():
    unread = []
    for command in CHANGING:
        words = words_read_by(command)
        exempt = NEED_NO_READER.union(
            *(v for k, v in NEED_NO_READER_IN.items() if is_among(command.name, [k]))
        )
        names = [
            flag.name for flag in command.flags if flag.attribute not in words and flag.name not in exempt
        ]
        if "namespace" not in words and command.name not in ACCEPT_NAMESPACE:
            names += [] if refusal(f"{command.name} -n shop") else ["namespace"]
        unread += [f"{command.name} --{name}" for name in names]
    assert unread == []


def test_no_value_is_replaced_by_a_repetition():
    for command in CHANGING:
        for flag in command.flags:
            if flag.type in ("string", "int", "duration") and flag.name not in ignored_input.OVERRIDABLE:
                one, other = (*flag.choices, "1", "2")[:2] if len(flag.choices) != 1 else flag.choices * 2
                line = f"{command.name} --{flag.name}={one} --{flag.name}={other}"
                assert one == other or "is given twice" in refusal(line), line


async def test_surplus_arguments_are_refused_before_any_request(tmp_path, monkeypatch):
    """A request would open a socket, which fails the test."""
    monkeypatch.setenv("ORCHESTRA_CONFIG", str(tmp_path / "config.yaml"))
    accepted = []
    for command in CHANGING:
        takes_many = "..." in command.usage or "TYPE" in command.usage or command.takes_files
        if command.run and not takes_many and not command.commands:
            words = [*command.name.split(), *"abcd"]
            if await run(words, out=io.StringIO(), err=io.StringIO()) != 2:
                accepted.append(command.name)
    assert accepted == []


def test_the_tables_name_existing_commands_and_flags():
    names = (*ignored_input.LENIENT, *ignored_input.WITHOUT_NAMESPACE, *ignored_input.ON_MACHINES)
    assert set(names) - COMMANDS.keys() == {"__complete"}
    for name, rules in (*ignored_input.NEEDS.items(), *ignored_input.EXCLUDES.items()):
        flags = {flag.name for flag in (*COMMANDS[name].flags, *GLOBAL_FLAGS)}
        assert all(set.union(*parse_rule(rule)) <= flags for rule in rules), name


@pytest.mark.parametrize(
    ("line", "said"),
    [
        ("delete pods -l app=web -l tier=test", "--selector is given twice"),
        ("delete pods --all -n test -n shop", "--namespace is given twice"),
        ("apply -f a.yaml --dry-run --dry-run=none", "--dry-run is given twice"),
        ("delete pods --all -A -n test", "--namespace has no effect with --all-namespaces"),
        (
            "delete -f a.yaml --field-selector metadata.name=a",
            "--field-selector has no effect with --filename",
        ),
        ("delete deploy web --cascade orphan", "write --cascade=orphan"),
        ("delete pod web --force false", "write --force=false"),
        ("rollout restart deploy --selector=", "--selector is empty"),
        ("apply -f a.yaml --timeout 5m", "--timeout has no effect without --wait"),
        ("fleet up pi1 --at 7d", "--at has no effect without --restore"),
        ("fleet reset --server prod:7070", "acts on the hosts of a fleet"),
        ("uninstall --context test", "acts on this machine"),
        ("down --delete-data -n test", "acts on this machine"),
        ("image prune -n test", "is not limited by --namespace"),
        ("backup now -n test", "--namespace has no effect without --accept"),
        ("backup now -n test --accept data", ""),
        ("delete pods --all -n test -n test", ""),
        ("apply -f a.yaml -f b.yaml --wait --timeout 5m", ""),
        ("get pods -n test -n shop -o wide -o yaml", ""),
        ("run once --attach true", ""),
        ("cordon n1 -n test", ""),
    ],
)
def test_a_flag_without_an_effect_is_refused(line, said):
    assert said in refusal(line) if said else not refusal(line)


@pytest.mark.parametrize(
    ("line", "said"),
    [
        ("backup enable --keep=7", "--keep needs a DESTINATION"),
        ("backup enable --volumes=false", "--volumes needs a DESTINATION"),
        ("snapshot list . --s3-region=us-east-1", "--s3-region needs a backup in s3://"),
        ("snapshot restore . --data-dir=d --s3-endpoint=https://s3", "--s3-endpoint needs a backup in s3://"),
        ("snapshot status a.snapshot --s3-ca-file=ca", "--s3-ca-file needs a backup in s3://"),
    ],
)
async def test_a_flag_for_another_kind_of_destination_is_refused(line, said, tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    monkeypatch.setenv("ORCHESTRA_CONFIG", "config.yaml")
    err = io.StringIO()
    assert await run(line.split(), out=io.StringIO(), err=err) == 2
    assert said in err.getvalue()
