"""What a newcomer types: other tools' words, files without -f, and the examples."""

import io
import re
from pathlib import Path

import pytest

from orchestra import __version__
from orchestra.base.examples import example_files
from orchestra.cli.flags import GLOBAL_FLAGS, parse
from orchestra.cli.main import VERBS, find_command, parse_command_line, run
from orchestra.cli.resources.sources import has_kustomization
from orchestra.cli.unknown_commands import ADVICE, misspelled_command


@pytest.fixture(autouse=True)
def _in_an_empty_folder(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.chdir(tmp_path)


async def typed(line: str) -> tuple[int, str]:
    output = io.StringIO()
    return await run(line.split(), out=output, err=output), output.getvalue()


async def test_the_help_starts_with_first_steps() -> None:
    assert await typed("--version") == (0, f"orchestra version {__version__}\n")
    code, said = await typed("")
    assert (code, said) == await typed("--help") == await typed("help help")
    assert "orchestra up -d" in said.splitlines()[3]


def test_each_foreign_word_gets_its_advice() -> None:
    for words, advice in ADVICE.items():
        for word in words.split(", "):
            for line in (word, f"help {word}"):
                said = io.StringIO()
                assert parse_command_line(line.split(), err=said) == 2, line
                assert said.getvalue().endswith(f": {advice}\n"), line


def test_the_advice_names_commands_that_exist() -> None:
    lines = {line for advice in ADVICE.values() for line in re.findall(r"`orchestra ([^`]*)`", advice)}
    for line in lines:
        if line.startswith("compose") and "compose" not in VERBS:
            continue
        command, rest = find_command(line.split())
        assert command.run or command.run_standalone, line
        parse((*command.flags, *GLOBAL_FLAGS), rest)


@pytest.mark.parametrize(
    ("word", "meant"),
    [
        *{"aply": "apply", "stauts": "status", "log": "logs", "GET": "get", "dash": "dashboard"}.items(),
        *((word, "") for word in ("cd", "mv", "tag", "commit", "pause", "export", "search", "x" * 10_000)),
    ],
    ids=lambda word: word[:10],
)
def test_only_typing_errors_get_a_suggestion(word: str, meant: str) -> None:
    assert misspelled_command(word, list(VERBS)) == meant


@pytest.mark.parametrize("verb", ["apply", "diff", "replace", "up"])
def test_files_need_no_flag(verb: str) -> None:
    Path("base").mkdir()
    Path("base/kustomization.yaml").write_text("resources: []")
    session = parse_command_line([verb, "-f", "a.yaml", "b.yaml", "base"]).session
    assert (session.options.filename, session.arguments) == (["a.yaml", "b.yaml", "kustomization:base"], [])


@pytest.mark.parametrize(
    ("line", "advice"),
    [
        ("apply -f base", "use -k base"),
        ("apply -f base/kustomization.yaml", "use -k base"),
        ("apply -k base -R", "can't be used with -f or -R"),
        ("delete -f chart", "helm uninstall"),
        ("apply chart/Chart.yaml", "name its folder, chart"),
        ("apply chart --prune", "--prune cannot be used with a Helm chart"),
        ("apply chart", "https://helm.sh/docs/intro/install/"),
        ("get -k base", "conda install -c conda-forge kustomize"),
        ("delete web.yaml", "use -f web.yaml"),
        ("create web.yaml", "orchestra create -f web.yaml"),
        ("web.yaml", "orchestra apply -f web.yaml"),
        ("apply examples/none.yaml", "see orchestra examples"),
        ("deployments", "orchestra get deployments"),
    ],
)
async def test_a_path_that_needs_something_else_says_what(
    line: str, advice: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setenv("PATH", "/nonexistent")
    for name in ("base/kustomization.yaml", "chart/Chart.yaml", "web.yaml"):
        Path(name).parent.mkdir(exist_ok=True)
        Path(name).touch()
    code, said = await typed(line)
    assert code
    assert advice in said


@pytest.mark.parametrize("encoding", ["utf-8", "utf-8-sig", "utf-16"])
def test_an_object_of_flux_is_no_kustomization(encoding: str) -> None:
    for group, expected in (("kustomize.config.k8s.io", True), ("kustomize.toolkit.fluxcd.io", False)):
        Path("kustomization.yaml").write_text(f"apiVersion: {group}/v1\nkind: Kustomization\n", encoding)
        assert has_kustomization(".") is expected


async def test_examples_work_without_a_checkout() -> None:
    assert "A web application" in (await typed("examples"))[1]
    assert "Lists pods from Go.\n" in (await typed("examples"))[1]
    assert await typed("examples web") == (0, example_files()["web.yaml"].read_text())
    code, said = await typed("create --dry-run=client -f ./examples/web.yaml")
    assert (code, "comes with Orchestra" in said, "service/web created" in said) == (0, True, True)

    # The user's own folder is never completed from the examples, and their files are never overwritten.
    Path("examples").mkdir()
    assert (await typed("create --dry-run=client -f examples/web.yaml"))[0] == 2
    Path("examples/web.yaml").write_text("mine")
    assert "left as it is" in (await typed("examples --copy"))[1]
    assert Path("examples/web.yaml").read_text() == "mine"
    assert Path("examples/app/main.py").read_bytes() == example_files()["app/main.py"].read_bytes()
