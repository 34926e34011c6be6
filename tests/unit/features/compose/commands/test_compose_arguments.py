"""Command lines of `orchestra compose`, and the subcommands that need no cluster."""

import io
import json
import shlex

import pytest

from orchestra.base.errors import UsageError
from orchestra.cli.main import parse_command_line, run
from orchestra.features.compose.commands.build_options import builder_options
from orchestra.features.compose.commands.logs import parse_moment
from orchestra.features.compose.loading import MemoryReader, load_project
from orchestra.features.compose.model.build import Build
from orchestra.features.registry.building.dockerfiles import Builder

PROJECT = """
services:
  web: {build: ., depends_on: [db], environment: {WORD: "${WORD:-plain}"}}
  db: {image: postgres, volumes: ["data:/data"]}
  tool: {image: busybox, profiles: [tools]}
volumes: {data: {}}
"""


def session_of(line):
    errors = io.StringIO()
    invocation = parse_command_line(shlex.split(line), err=errors)
    assert not isinstance(invocation, int), errors.getvalue()
    return invocation.session


@pytest.mark.parametrize(
    ("line", "expected"),
    [
        (
            "compose -f a -f b logs -f -n 5",
            {"file": ["a", "b"], "follow": True, "tail": "5", "namespace": ""},
        ),
        ("-n shop compose -fa -p=x logs -ft", {"file": ["a"], "project_name": "x", "namespace": "shop"}),
        ("compose -f up up -d", {"file": ["up"], "detach": True}),
        ("compose up -f a -n shop", {"file": ["a"], "namespace": "shop"}),
        ("-v 2 compose down", {"v": 2, "volumes": False}),
        ("compose -vv down -v", {"v": 2, "volumes": True}),
        ("compose --dry-run -f - down", {"v": 0, "volumes": False, "dry_run": True, "file": ["-"]}),
        ("compose exec -Te A=1 -uroot web ls", {"no_tty": True, "env": ["A=1"], "user": "root"}),
    ],
)
def test_a_flags_position_decides_its_meaning(line, expected):
    options = session_of(line).options
    assert {name: getattr(options, name) for name in expected} == expected


@pytest.mark.parametrize("words", ["web", "-it web", "-w /tmp web --", "--index 2 -- web"])
def test_everything_after_the_service_is_the_command(words):
    session = session_of(f"compose exec {words} ls -d --help -- x")
    assert (session.arguments, session.trailing_arguments) == (["web"], ["ls", "-d", "--help", "--", "x"])


@pytest.mark.parametrize(
    ("line", "advice"),
    [
        ("compose up --watch", "up -d --build"),
        ("compose run --env-from-file=a web", "env_file"),
        ("compose up --watch=true", "up -d --build"),
        ("compose --parallel 2 pull", "leave it out"),
        ("compose -f a top web", "compose exec"),
        ("compose log", 'did you mean "logs"'),
    ],
)
def test_other_words_of_compose_get_advice(line, advice):
    errors = io.StringIO()
    assert parse_command_line(line.split(), err=errors) == 2
    assert advice in errors.getvalue()


def test_moments_are_dockers():
    now_ns = 10_000 * 10**9
    texts = ("1m30s", "50.5", "1970-01-01T00:01:00Z", "1970-01-01T01:01:00+01:00", "")
    assert [parse_moment("--since", text, now_ns) for text in texts] == [
        9910 * 10**9, 50_500_000_000, 60 * 10**9, 60 * 10**9, None,
    ]  # fmt: skip
    with pytest.raises(UsageError, match="--since"):
        parse_moment("--since", "yesterday", now_ns)


@pytest.fixture
def typed(tmp_path, monkeypatch):
    folder = tmp_path / "shop"
    folder.mkdir()
    (folder / "compose.yaml").write_text(PROJECT)
    monkeypatch.chdir(folder)

    async def type_line(line, code=0):
        out = io.StringIO()
        err = io.StringIO()
        assert await run(shlex.split(line), out=out, err=err) == code, err.getvalue()
        return err.getvalue() if code else out.getvalue()

    return type_line


async def test_config_and_manifests_need_no_cluster(typed):
    assert await typed("compose config --services") == "db\nweb\n"
    assert await typed("compose --profile tools config --images") == "postgres\nbusybox\nshop-web\n"
    assert await typed("compose config --volumes") == "data\n"
    assert await typed("compose config --profiles") == "tools\n"
    assert await typed("compose config -q") == ""
    assert list(json.loads(await typed("compose config --format json db"))["services"]) == ["db"]
    assert "namespace: other\n" in await typed("compose -n other manifests")
    assert await typed("__complete -- compose logs t") == "tool\n"


@pytest.mark.parametrize(
    ("line", "code", "message"),
    [
        ("compose up --scale web", 2, "SERVICE=NUMBER"),
        ("compose up --scale wob=2", 1, "no such service: wob"),
        ("compose up wob", 1, 'there is no service "wob"'),
        ("compose up -d --exit-code-from web", 2, "does not go with --detach"),
        ("compose exec web", 2, "name a service and a command"),
        ("compose -f missing.yaml ps", 1, "missing.yaml"),
        ("create -f compose.yaml", 2, "compose.yaml is a Compose file"),
        ("apply -f compose.yaml --prune -l a=b", 2, "does not go with a Compose file"),
        ("apply -f compose.yaml -f ../pod.yaml", 2, "cannot be given together"),
        ("apply -f ../pod.yaml -f compose.yaml", 2, "cannot be given together"),
    ],
)
async def test_mistakes_are_refused_before_a_cluster_is_asked(typed, tmp_path, line, code, message):
    (tmp_path / "pod.yaml").write_text("{apiVersion: v1, kind: ConfigMap, metadata: {name: a}}")
    assert message in await typed(line, code)


FULL_BUILD = b"""
services:
  base: {build: .}
  app:
    build:
      context: .
      args: [GIVEN=1, FROM_ENV, UNSET, NPM_TOKEN=sesame]
      labels: {team: a}
      extra_hosts: ["db=10.0.0.1"]
      target: last
      network: host
      shm_size: 1k
      no_cache: true
      pull: true
      ulimits: {nofile: {soft: 1, hard: 2}}
      secrets: [key, {source: file, target: other}]
      ssh: [default]
      additional_contexts: {base: "service:base"}
      cache_from: [old]
      cache_to: [new]
      no_cache_filter: [stage]
      entitlements: [network.host]
      privileged: true
      isolation: hyperv
      provenance: "true"
      sbom: "true"
secrets: {key: {environment: KEY}, file: {file: ./file}}
"""


@pytest.mark.parametrize(
    "builder", [Builder("docker", "", has_buildx=True), Builder("docker", ""), Builder("podman", "")]
)
def test_each_key_of_a_build_is_applied_or_reported(builder):
    environment = {"FROM_ENV": "2", "KEY": "sesame"}
    project = load_project(reader=MemoryReader({"compose.yaml": FULL_BUILD}), environment=environment)
    build = project.model["services"]["app"]["build"]
    # `builds.py` and `plan_builds` apply these.
    elsewhere = {"context", "dockerfile", "dockerfile_inline", "platforms", "tags"}
    assert build.keys() | elsewhere == Build.__annotations__.keys()

    def options_of(section):
        return builder_options(section, project, builder, {"base": "local:1"})

    options = options_of(build)
    for key in build.keys() - elsewhere:
        assert options_of({name: each for name, each in build.items() if name != key}) != options, key
    assert [each for each in options.arguments if "build-arg" in each] == [
        "--build-arg=GIVEN=1",
        "--build-arg=FROM_ENV=2",
        "--build-arg=NPM_TOKEN",
    ]
    assert options.environment["NPM_TOKEN"] == "sesame"
    assert "sesame" not in " ".join(options.arguments)
