"""Help, wrong command lines, exit codes, and commands that need no master."""

import io
import json
import os
import resource
from pathlib import Path

import pytest
import yaml

from orchestra.base.errors import (
    BadRequest,
    Conflict,
    DeadlineExceeded,
    OrchestraError,
    Reported,
    Unavailable,
    Violation,
    invalid,
    not_found,
)
from orchestra.cli.errors import format_error
from orchestra.cli.main import VERBS, find_command, main, run
from orchestra.cli.standard_output import ByteWriter

REQUESTS = [verb for verb in VERBS if verb not in ("up", "master", "agent")]


async def typed(line: str, tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> tuple[int, str, str]:
    monkeypatch.setenv("ORCHESTRA_CONFIG", str(tmp_path / "config.yaml"))
    monkeypatch.delenv("ORCHESTRA_SERVER", raising=False)
    out, err = io.StringIO(), io.StringIO()
    code = await run(line.split(" ") if line else [], out=out, err=err)
    return code, out.getvalue(), err.getvalue()


@pytest.mark.parametrize(
    ("line", "said"),
    [
        ("gte pods", 'error: unknown command "gte" for "orchestra", did you mean "get"?'),
        ("zzzz", 'error: unknown command "zzzz" for "orchestra" (see orchestra --help)'),
        ("get pods --wacth", "error: unknown flag: --wacth, did you mean --watch?"),
        ("get", 'error: you must specify the type of resource to get: see "orchestra api-resources"'),
        ("get pods a -l x=y", "error: name cannot be provided when a selector is specified"),
        ("get pods a -A", "error: a resource cannot be retrieved by name across all namespaces"),
        ("get pods -o fancy", 'error: unable to match a printer suitable for the output format "fancy"'),
        ("get pods -o jsonpath={.a", "error: error parsing jsonpath {.a, unclosed action"),
        ("get po,svc -w", "error: you may only specify a single resource type or name with -w"),
        ("get pods --context=nowhere", 'error: context "nowhere" does not exist'),
        ("describe", 'error: you must specify the type of resource to describe'),
        ("apply", "error: must specify -f"),
        ("apply -f /nowhere.yaml", 'error: the path "/nowhere.yaml" does not exist'),
        ("create deployment web", "error: nothing to run"),
        ("create thing web", 'error: unknown command "thing" for "orchestra create"'),
        ("delete", "error: you must provide one or more resources by argument or filename"),
        ("delete pods", "error: resource(s) were provided, but no name was specified"),
        ("delete pods a --all", "error: setting 'all' parameter but found a non empty selector or a name"),
        ("delete pod a --now --grace-period=3", "error: --now and --grace-period cannot be specified together"),
        ("delete pod a --cascade=up", "error: invalid cascade value (up)"),
        ("scale deploy/web", 'error: required flag(s) "replicas" not set'),
        ("scale deploy/web --replicas=-1", "error: the --replicas=COUNT flag is required"),
        ("scale deploy/web --replicas=many", 'error: invalid argument "many" for "--replicas"'),
        ("rollout status", "error: required resource not specified"),
        ("rollout foo", 'error: unknown command "foo" for "orchestra rollout" (see orchestra rollout --help)'),
        ("member ad m4", 'error: unknown command "ad" for "orchestra member", did you mean "add"?'),
        ("member add", "error: exactly one NAME, the new master's, is required"),
        ("member add M_4 --peer-addresses=a:1", "error: a master's name takes"),
        ("logs", "error: expected 'logs [-f] [-p] (POD | TYPE/NAME) [-c CONTAINER]'"),
        ("logs a --since=1s --since-time=2026-01-01T00:00:00Z", "error: at most one of --since-time and --since"),
        ("logs a --since=soon", 'error: invalid argument "soon" for "--since": "soon" is not a duration'),
        ("logs a --since=0s", "error: --since must be greater than 0"),
        ("label", "error: one or more resources must be specified"),
        ("label pod a", "error: at least one label update is required"),
        ("label pod a x=y x-", "error: can not both modify and remove x in the same command"),
        ("annotate pod a", "error: at least one annotation update is required"),
        ("patch pod a", "error: must specify --patch or --patch-file"),
        ("patch pod a -p [", "error: unable to parse the patch"),
        ("wait pod a", "error: --for is required"),
        ("wait pod a --for=happy", 'error: unrecognized condition: "happy"'),
        ("run", "error: NAME is required for run"),
        ("run web", "error: nothing to run"),
        ("run web --env=A --dry-run=client -- x", "error: invalid env: A"),
        ("run web --port=0x --dry-run=client -- x", 'error: invalid port "0x"'),
        ("events --for=pod", "error: --for must be in resource/name form"),
        ("explain", "error: you must specify the type of resource to explain"),
        ("completion tcsh", "error: name a shell: bash, zsh, fish"),
        ("cordon", "error: one or more nodes must be specified"),
        ("edit", "error: must specify the resource to edit"),
        ("version now", "error: unexpected args: now"),
        ("config view a b", "error: unexpected args: a b"),
        ("apply --force-conflicts -f x", "error: --force-conflicts only works with --server-side"),
        ("apply --server-side --dry-run -f x", "error: --dry-run=client doesn't work with --server-side"),
        ("apply -k x -f y", "error: only one of -f or -k can be specified"),
        ("create lease x", 'error: unknown command "lease" for "orchestra create": write a manifest'),
        ("create deploymnt x --image=a", 'error: unknown command "deploymnt" for "orchestra create", did you'),
        ("taint node a", "error: at least one taint update is required"),
        ("taint node a b=c:Never", 'error: invalid taint "b=c:Never": expected KEY=VALUE:EFFECT'),
        ("plugin list", 'error: unknown command "plugin" for "orchestra": Orchestra has no plugins'),
        ("autoscale deploy a", 'error: required flag(s) "max" not set'),
        ("autoscale deploy a --min=3 --max=2", "error: --max=MAXPODS must be larger or equal to --min=MINPODS"),
        ("autoscale deploy a --max=2 --cpu=half%", "error: invalid percentage value: half"),
        ("autoscale deploy a --max=2 --memory=1.2.3", "error: invalid resource memory value: 1.2.3"),
        ("autoscale deploy a --max=2 --cpu=1 --cpu-percent=1", "error: --cpu-percent and --cpu are mutually"),
        ("drain", "error: one or more nodes must be specified: drain NODE"),
    ],
)  # fmt: skip
async def test_wrong_usage_is_one_line_and_exit_code_2(
    line: str, said: str, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    code, out, err = await typed(line, tmp_path, monkeypatch)
    assert (code, out) == (2, ""), err
    assert err.startswith(said), err
    assert err.count("\n") == 1


async def test_snapshot_does_not_replace_a_pipe(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    os.mkfifo(tmp_path / "pipe")
    for more in ("-s 127.0.0.1:1", f"--data-dir={tmp_path}"):
        code, _, err = await typed(f"snapshot save {tmp_path / 'pipe'} {more}", tmp_path, monkeypatch)
        assert (code, err) == (
            1,
            f"error: {tmp_path / 'pipe'}: is a pipe, not a file, and is not overwritten\n",
        )
    assert (tmp_path / "pipe").is_fifo()


@pytest.mark.parametrize("verb", REQUESTS)
async def test_every_verb_has_help_with_an_example(
    verb: str, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    code, out, err = await typed(f"{verb} --help", tmp_path, monkeypatch)
    assert (code, err) == (0, "")
    assert "Usage:\n  orchestra " in out
    assert "Examples:\n" in out
    again, same, _ = await typed(f"help {verb}", tmp_path, monkeypatch)
    assert (again, same) == (code, out)


async def test_help_names_every_verb(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    code, out, _ = await typed("", tmp_path, monkeypatch)
    assert code == 0
    assert all(f"\n  {verb} " in out for verb in VERBS)
    code, out, _ = await typed("options", tmp_path, monkeypatch)
    assert "--namespace" in out


def test_every_verb_is_in_its_module() -> None:
    for verb in VERBS:
        assert find_command([verb])[0].name == verb


async def test_dry_runs_need_no_master(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    code, out, _ = await typed(
        "run web --port=80 --env=A=1 -l a=b --dry-run=client -o json -- sleep 5", tmp_path, monkeypatch
    )
    made = json.loads(out)
    assert code == 0
    assert made["metadata"] == {"labels": {"a": "b"}, "name": "web", "namespace": "default"}
    assert made["spec"]["containers"] == [
        {"command": ["sleep", "5"], "env": [{"name": "A", "value": "1"}], "name": "web",
         "ports": [{"containerPort": 80}]}
    ]  # fmt: skip
    line = "-n shop create deployment web --replicas=2 --image=x/nginx:1 --dry-run=client -o yaml"
    code, out, _ = await typed(line, tmp_path, monkeypatch)
    made = yaml.safe_load(out)
    assert made["metadata"]["namespace"] == "shop"
    assert made["spec"]["replicas"] == 2
    assert made["spec"]["template"]["spec"]["containers"] == [{"image": "x/nginx:1", "name": "nginx"}]
    code, out, _ = await typed("create ns shop --dry-run=client", tmp_path, monkeypatch)
    assert out == "namespace/shop created (dry run)\n"
    code, out, _ = await typed("version --client", tmp_path, monkeypatch)
    assert out.startswith("Client Version: v")


async def test_all_mistakes_of_a_manifest_are_listed(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    path = tmp_path / "web.yaml"
    path.write_text(
        "apiVersion: v1\nkind: Pod\nmetadata: {name: a}\nspec:\n  containers:\n  - {name: a, comand: [x]}\n"
        "  restartPolicy: 3\n"
    )
    code, out, err = await typed(f"create -f {path} --dry-run=client", tmp_path, monkeypatch)
    assert (code, out) == (1, "")
    assert f'{path}:6: spec.containers[0].comand: unknown field, did you mean "command"?' in err
    assert f"{path}:7: spec.restartPolicy: " in err


async def test_config(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    async def line(text: str) -> tuple[int, str, str]:
        return await typed(text, tmp_path, monkeypatch)

    assert await line("config current-context") == (1, "", "error: current-context is not set\n")
    assert (await line("config set-context home --server=h:1 --namespace=web"))[
        1
    ] == 'Context "home" created.\n'
    assert (await line("config use-context home"))[1] == 'Switched to context "home".\n'
    assert (await line("config set-context --current -n shop"))[1] == 'Context "home" modified.\n'
    assert (await line("config get-contexts"))[1] == (
        "CURRENT   NAME   SERVER   NAMESPACE\n*         home   h:1      shop\n"
    )
    assert (await line("config current-context"))[1] == "home\n"
    assert await line("config use-context away") == (
        1, "", 'error: no context exists with the name: "away" (there is: home)\n'
    )  # fmt: skip
    assert (await line("config delete-context home"))[0] == 0


@pytest.mark.parametrize(
    ("error", "lines"),
    [
        (not_found("pods", "x"), ['Error from server (NotFound): pods "x" not found']),
        (BadRequest("no"), ["Error from server (BadRequest): no"]),
        (Conflict("changed"), ["Error from server (Conflict): changed"]),
        (
            invalid("Pod", "a", [Violation("spec.x", "is wrong")]),
            ['The Pod "a" is invalid: spec.x: is wrong'],
        ),
        (
            invalid("Pod", "a", [Violation("x", "1"), Violation("y", "2")]),
            ['The Pod "a" is invalid: ', "* x: 1", "* y: 2"],
        ),
        (Unavailable("cannot reach the master"), ["error: cannot reach the master"]),
        (DeadlineExceeded("no answer"), ["error: no answer"]),
        (OrchestraError("odd"), ["error: odd"]),
        (Reported(["a", "b"]), ["a", "b"]),
        (KeyError("x"), ["error: KeyError: 'x'"]),
        (ValueError("a\n b"), ["error: ValueError: a b"]),
    ],
)
def test_errors_have_kubectls_words(error: Exception, lines: list[str]) -> None:
    assert format_error(error) == lines


def test_full_disk_is_reported_for_bytes(tmp_path: Path) -> None:
    """logs, exec and attach write bytes."""
    before = resource.getrlimit(resource.RLIMIT_FSIZE)
    with (tmp_path / "out").open("w") as out:
        resource.setrlimit(resource.RLIMIT_FSIZE, (1, before[1]))
        try:
            with pytest.raises(OrchestraError, match="cannot write to standard output: File too large"):
                ByteWriter(out).write(b"two")
        finally:
            resource.setrlimit(resource.RLIMIT_FSIZE, before)


def test_main_returns_the_exit_code(capsys: pytest.CaptureFixture[str]) -> None:
    assert main(["explain", "pods"]) == 0
    assert capsys.readouterr().out.startswith("KIND:       Pod\n")
    assert main(["zzz"]) == 2
