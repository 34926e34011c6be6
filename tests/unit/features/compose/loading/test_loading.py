"""Compose files become the canonical model. The second tier compares the same projects with Docker Compose."""

import json
import typing

import pytest

from orchestra.features.compose import model
from orchestra.features.compose.loading import (
    PASTED_TEXT_LIMITS,
    DiskReader,
    MemoryReader,
    load_project,
    schema,
)
from orchestra.features.compose.loading.commands import split_command
from orchestra.features.compose.project import ComposeError
from orchestra.features.compose.rendering import render_json, render_yaml
from orchestra.features.compose.units import parse_duration, parse_size
from orchestra.objects.syntax.compose_files import is_compose
from orchestra.objects.times import format_duration
from tests.unit.features.compose.loading.projects import (
    EVERY_KEY,
    PROJECTS,
    REFUSED,
    Example,
    service,
    single,
)


def load_bytes(files, directory="/srv/shop", environment=None, **options):
    return load_project(reader=MemoryReader(files, directory), environment=environment or {}, **options)


def refusal(example, **options) -> str:
    with pytest.raises(ComposeError) as caught:
        example.load(**options)
    return str(caught.value)


def test_a_small_project_gets_its_defaults():
    assert service("ports: [8080:80]\nvolumes: [./html:/html:ro]").load().model == {
        "name": "shop",
        "services": {
            "web": {
                "image": "nginx",
                "command": None,
                "entrypoint": None,
                "networks": {"default": None},
                "ports": [{"mode": "ingress", "target": 80, "published": "8080", "protocol": "tcp"}],
                "volumes": [
                    {
                        "type": "bind",
                        "source": "/srv/shop/html",
                        "target": "/html",
                        "read_only": True,
                        "bind": {},
                    }
                ],
            }
        },
        "networks": {"default": {"name": "shop_default", "ipam": {}}},
    }


def test_scalars_are_read_as_go_reads_them():
    assert PROJECTS["every_key"].load().model["services"]["web"]["environment"] == {
        "TEXT": "a",
        "NUMBER": "1.1",
        "OCTAL": "493",
        "LARGE": "1.2345678e+07",
        "WORD": "no",
        "YES": "true",
        "SSH": "22:22",
        "DAY": "2024-01-31 00:00:00 +0000 UTC",
        "UNSET": None,
        "HOME": "/home/user",
        "EMPTY": "",
    }


def test_variables_are_substituted():
    project = PROJECTS["variables"].load()
    web = project.model["services"]["web"]
    assert (project.name, web["image"]) == ("shop", "app:from-shell")
    assert web["labels"] == {"a": "1", "b": "written", "c": "10"}
    expected = {
        "PLAIN": "value and value, $SET, , 5$ $1",
        "DEFAULTS": "a|b|c||value",
        "ALTERNATIVES": "a||c|",
        "NESTED": 'value/x {"a":1} value {}',
        "PLACE": "shop /srv/shop",
        "SPACED": "a b",
        "SINGLE": "$SET \\n it's",
        "DOUBLE": 'value $SET "q" \t\\ \\d A',
        "LINES": "one\ntwo",
        "REFERENCES": "1 from-shell-value overridden",
        "SHADOWED": None,
        "RAW": '"$SET" # all of it ',
    }
    assert {name: web["environment"][name] for name in expected} == expected
    assert {"SPACED", "RAW"} <= project.env_file_variables["web"]
    assert not {"PLAIN", "FROM_FILE"} & project.env_file_variables["web"]


def test_an_override_file_is_merged():
    project = PROJECTS["overrides"].load()
    web = project.model["services"]["web"]
    assert (project.name, list(project.model["services"])) == ("second-document", ["web", "db"])
    assert web["environment"] == {"A": "1", "B": "two", "C": None}
    assert [port["published"] for port in web["ports"]] == ["80", "443", "8080"]
    assert [mount["source"] for mount in web["volumes"]] == ["/srv/shop/other", "/srv/shop/b", "/srv/shop/c"]
    assert (web["command"], web["entrypoint"], web["cap_add"], web["user"]) == (["c"], None, ["B"], "root")
    assert "expose" not in web


def test_extended_and_included_files_keep_their_directories_and_variables():
    project = PROJECTS["extends_and_include"].load()
    services = project.model["services"]
    assert services["web"]["volumes"][0]["source"] == "/srv/shop/common/deeper/code"
    assert services["worker"]["environment"] == {"FROM_BASE": "1", "A": "main", "B": "web"}
    assert services["db"]["environment"] == {"SHARED": "main", "OWN": "db", "ADDED": "1"}
    assert services["db"]["build"]["context"] == "/srv/shop/db"
    assert services["tool"]["volumes"][0]["source"] == "/srv/shop/elsewhere/work"
    assert project.environment[project.model["secrets"]["password"]["environment"]] == "db"


def test_only_paths_that_were_written_as_relative_are_listed():
    project = service("volumes: [../a:/a, ~/b:/b, /srv/shop/c:/c]").load()
    assert project.relative_paths == {"/srv/a": "../a", "/home/user/b": "~/b"}


@pytest.mark.parametrize(
    ("name", "path", "location"),
    [
        ("overrides", ("web", "image"), "docker-compose.yml:3"),
        ("overrides", ("web", "volumes", 0, "source"), "docker-compose.override.yml:9"),
        ("overrides", ("web", "ports", 1), "docker-compose.yml:9"),
        ("overrides", ("web", "hostname"), "docker-compose.yml:2"),
        ("variables", ("web", "image"), "compose.yaml:3"),
        ("variables", ("web", "environment", "REFERENCES"), "app.env:10"),
        ("extends_and_include", ("worker",), "compose.yaml:11"),
        ("extends_and_include", ("worker", "environment", "A"), "common/base.yaml:4"),
        ("extends_and_include", ("db", "volumes", 1), "db/compose.yaml:4"),
    ],
)
def test_a_value_is_located_where_it_was_written(name, path, location):
    assert str(PROJECTS[name].load().locate("services", *path)) == location


@pytest.mark.parametrize(
    ("options", "enabled"),
    [
        ({}, "web db"),
        ({"profiles": ["*"]}, "web db metrics backup shell"),
        ({"environment": {"COMPOSE_PROFILES": "monitoring"}}, "web db metrics"),
        ({"environment": {"COMPOSE_PROFILES": "monitoring"}, "profiles": ["tools"]}, "web db backup shell"),
        ({"services": ["backup"]}, "db backup"),
        ({"services": ["w*"]}, "web"),
    ],
)
def test_profiles_and_names_select_services(options, enabled):
    project = PROJECTS["selected_services"].load(**{"services": (), **options})
    assert list(project.model["services"]) == enabled.split()
    assert set(project.disabled_services) == {"web", "db", "metrics", "backup", "shell"} - set(
        enabled.split()
    )
    assert ("volumes" in project.model) == ("web" in enabled)


def test_dotenv_chooses_the_files_the_name_and_the_profiles():
    project = PROJECTS["settings_in_dotenv"].load()
    assert (project.name, project.directory, project.profiles) == ("named", "/srv/shop/deploy", ("x", "y"))
    assert project.model["services"]["a"]["image"] == "outerinner"


def test_variables_choose_or_disable_the_env_files():
    example = Example({"compose.yaml": "services: {a: {image: x$A}}", ".env": "A=1", "other.env": "A=2"})
    for environment, image in (
        ({"COMPOSE_ENV_FILES": "other.env"}, "x2"),
        ({"COMPOSE_DISABLE_ENV_FILE": "true"}, "x"),
    ):
        assert example.load(environment=environment).model["services"]["a"]["image"] == image


def test_files_are_read_from_the_disk_and_from_standard_input(tmp_path):
    (tmp_path / "below").mkdir()
    (tmp_path / "compose.yml").write_text("name: a\nservices: {a: {image: a}}")
    found = load_project(reader=DiskReader(str(tmp_path / "below")), environment={})
    assert (found.files, found.directory) == ((str(tmp_path / "compose.yml"),), str(tmp_path))
    with pytest.raises(ComposeError, match=r"^standard input:1: services.a.imge: unknown key"):
        load_project(["-"], reader=DiskReader(str(tmp_path), b"services: {a: {imge: a}}"), environment={})
    with pytest.raises(ComposeError, match=r"^cannot read below: Is a directory"):
        load_project(["below"], reader=DiskReader(str(tmp_path)), environment={})
    reader = DiskReader(str(tmp_path), b"services: {a: {image: a, env_file: below}}")
    with pytest.raises(ComposeError, match=r"env_file\[0\]: cannot read below: Is a directory"):
        load_project(["-"], reader=reader, environment={})


def test_paths_and_variables_follow_the_rules_of_windows():
    text = rb"services: {a: {image: $tag, env_file: conf/a.env, volumes: ['.\a:/a', ../b:/b, ~/c:/c, 'D:\d:/d', /run/e:/e]}}"
    files = {"compose.yaml": text, r"conf\a.env": b"A=1"}
    environment = {"TAG": "1", "USERPROFILE": r"C:\Users\me"}
    project = load_bytes(files, r"C:\Work\My Shop", environment)
    a = project.model["services"]["a"]
    assert (project.name, a["image"], a["environment"]) == ("myshop", "1", {"A": "1"})
    sources = [mount["source"] for mount in a["volumes"]]
    assert sources == [r"C:\Work\My Shop\a", r"C:\Work\b", r"C:\Users\me\c", r"D:\d", "/run/e"]
    converted = load_bytes(files, r"C:\Work", {**environment, "COMPOSE_CONVERT_WINDOWS_PATHS": "1"})
    assert converted.model["services"]["a"]["volumes"][0]["source"] == "/c/Work/a"


@pytest.mark.parametrize("encoding", ["utf-8-sig", "utf-16", "utf-16-be", "utf-32"])
@pytest.mark.parametrize("line_end", ["\r\n", "\r"])
def test_every_encoding_and_line_end_gives_the_same_model(encoding, line_end):
    texts = {"compose.yaml": "services:\n  a:\n    image: a\n    user: é$B\n", ".env": "# Größe\nB='ü'\n"}
    project = load_bytes(
        {name: text.replace("\n", line_end).encode(encoding) for name, text in texts.items()}
    )
    assert project.model["services"]["a"]["user"] == "éü"
    assert not project.warnings


def test_a_legacy_encoding_is_not_guessed():
    with pytest.raises(ComposeError, match=r"^\.env:2: not UTF-8: byte 0xe9 .*save the file as UTF-8"):
        load_bytes({"compose.yaml": b"services: {a: {image: $A}}", ".env": b"\xef\xbb\xbf\nA=\xe9"})


def test_utf16_that_was_appended_to_an_env_file_does_not_become_part_of_a_value():
    files = {"compose.yaml": b"services: {}", ".env": b"A=1\nB=2" + "C=3".encode("utf-16-le")}
    with pytest.raises(ComposeError, match=r"^\.env:2: not text, or it mixes encodings"):
        load_bytes(files)


def test_an_unusual_anchor_in_a_later_document_keeps_the_values_before_it_and_the_lines():
    text = "services: {a: {image: a}}\n---\nx-a: [1, 2]\nx-b: &b.c d\nservices: {a: {user: *b.c}}\n"
    model = load_bytes({"compose.yaml": text.encode()}).model
    assert (model["x-a"], model["services"]["a"]["user"]) == ([1, 2], "d")
    assert refusal(single(text + "x-c: *e.f")).startswith('compose.yaml:6: alias "*e.f"')


def test_each_document_may_have_directives():
    text = "%YAML 1.1\n---\nservices: {a: {image: a}}\n...\n%YAML 1.1\n---\nx-a: b\n"
    assert load_bytes({"compose.yaml": text.encode()}).model["x-a"] == "b"
    assert refusal(single(text + "x-b: *c")).startswith('compose.yaml:8: alias "*c"')


@pytest.mark.parametrize("end", ["...\n", "... # end\n# next\n", ""])
@pytest.mark.parametrize("newline", ["\n", "\r\n"])
def test_a_tag_directive_applies_to_the_next_document_only(end, newline):
    first = "%YAML 1.2\n%TAG !y! tag:yaml.org,2002:\n# the first\n\n---\n"
    first += "services: {a: {image: !y!str 5, user: me}}\n"
    second = "%TAG !e! !re\n--- {services: {a: {user: !e!set null}}}\n"
    text = (first + end + second).replace("\n", newline)
    service = load_bytes({"compose.yaml": text.encode()}).model["services"]["a"]
    assert service["image"] == "5"
    assert "user" not in service
    line = text.count("\n") + 2
    assert refusal(single(text + "---\nx-a: !e!set b")).startswith(
        f"compose.yaml:{line}: not YAML: found undefined tag handle"
    )


def test_an_unknown_directive_between_documents_is_ignored():
    text = b"services: {a: {image: x}}\n...\n%FOO bar\n---\nservices: {a: {user: me}}\n"
    assert load_bytes({"compose.yaml": text}).model["services"]["a"]["user"] == "me"


def test_tag_directives_are_limited():
    text = "".join(f"%TAG !e{number}! !a\n" for number in range(100)) + "---\nservices: {}\n"
    assert "the %TAG directives have more than 1000 characters" in refusal(single(text))


def test_an_escape_that_is_no_character_is_refused_by_the_parser_for_unusual_anchors_too():
    assert refusal(single('x-a: &a.b 1\nx-b: "\\ud800"')).startswith("compose.yaml:2: an escape from")


@pytest.mark.parametrize(("example", "message"), REFUSED, ids=range(len(REFUSED)))
def test_a_mistake_is_reported_with_its_file_and_line(example, message):
    assert refusal(example) == message


def test_several_mistakes_are_reported_at_once_with_the_warnings():
    with pytest.raises(ComposeError) as caught:
        service("tty: $UNSET\nports: [a]\nenviroment: {}").load()
    assert [problem.location.line for problem in caught.value.problems] == [4, 5, 6]
    assert "UNSET is not set" in str(caught.value.warnings[0])


@pytest.mark.parametrize(
    ("settings", "warning"),
    [
        ("command: a && b", 'everything from "&" on is ignored'),
        ("user: $WHO", "the variable WHO is not set"),
        ("volumes: [/a:/a:readonly]", 'the unknown option "readonly" is ignored'),
        ("environment: {PASSWORD: !abc }", "is a YAML tag"),
        ("labels: {since: 2024-01-31}", "an unquoted date becomes"),
        ("user: root\u00a0", "no-break space"),
    ],
)
def test_what_docker_compose_silently_changes_gets_a_warning(settings, warning):
    (found,) = service(f"{settings}\ntty: true").load().warnings
    assert found.location.line == 4
    assert warning in found.message


def _doubling(first: str, further: str, count: int) -> str:
    return "\n".join([first, *(further.format(new=number + 1, old=number) for number in range(count))])


@pytest.mark.parametrize(
    ("texts", "message"),
    [
        ({"compose.yaml": "#" * 2**20 + "\n"}, "characters"),
        ({"compose.yaml": "x-a: " + "[" * 100}, "nested more than 64 levels"),
        ({"compose.yaml": _doubling("x-0: &a0 [1]", "x-{new}: &a{new} [*a{old}, *a{old}]", 40)}, "aliases expand"),
        ({"compose.yaml": "x-a: " + "${A:-" * 30 + "}" * 30}, "nested more than 20 levels"),
        ({"compose.yaml": "", ".env": _doubling("A0=a", "A{new}=$A{old}$A{old}", 60)}, "characters"),
        ({"compose.yaml": "services: {a: {ports: [1-65535]}}"}, "values"),
        ({"compose.yaml": "include: [a, a, a, a, a, a]", "a": "include: [b, b, b, b, b, b]", "b": "include: [c, c, c, c, c, c]", "c": "{}"}, "200 files"),
        ({"compose.yaml": "services:\n" + "".join(f" s{n}: {{extends: s{n + 1}}}\n" for n in range(50))}, "in a row"),
        ({"compose.yaml": f"services:\n a: {{user: {'u' * 50_000}}}\n" + "".join(f" s{n}: {{extends: a}}\n" for n in range(50))}, "characters"),
        ({"compose.yaml": "".join(f"key{n}: 1\n" for n in range(100))}, "50 errors or more"),
        ({"compose.yaml": "include: [https://example.com/a.git]"}, "remote files are not supported"),
        ({"compose.yaml": "services: {a: {image: a, env_file: /etc/passwd}}"}, "does not exist"),
    ],
    ids=range(12),
)  # fmt: skip
def test_pasted_text_is_bounded(texts, message):
    assert message in refusal(Example(texts), limits=PASTED_TEXT_LIMITS)


@pytest.mark.parametrize("name", ["every_key", "overrides", "extends_and_include"])
def test_the_printed_yaml_loads_to_the_same_model(name):
    project = PROJECTS[name].load()
    again = load_bytes({"compose.yaml": render_yaml(project.model).encode()}, profiles=["*"])
    assert again.model == project.model


def test_the_printed_json_has_extensions_only_at_the_top():
    example = single("x-a: $$\nservices: {x-b: {image: a, x-c: 1, labels: {x-d: e}}}")
    printed = json.loads(render_json(example.load().model))
    assert printed["x-a"] == "$$"
    assert printed["services"]["x-b"]["labels"] == {"x-d": "e"}
    assert "x-c" not in printed["services"]["x-b"]


def _check_type(value, annotation, seen):
    """Asserts that a value has a type of the model, and adds the keys of its TypedDicts to `seen`."""
    arguments = typing.get_args(annotation)
    if typing.is_typeddict(annotation):
        hints = typing.get_type_hints(annotation)
        assert annotation.__required_keys__ <= value.keys()
        for key in value.keys() - model.extensions(value).keys():
            seen.add((annotation, key))
            _check_type(value[key], hints[key], seen)
    elif typing.get_origin(annotation) in (list, dict):
        assert type(value) is typing.get_origin(annotation)
        for item in value.values() if isinstance(value, dict) else value:
            _check_type(item, arguments[-1], seen)
    elif arguments:
        if type(value) not in arguments:
            (container,) = [each for each in arguments if each not in (int, str, type(None))]
            _check_type(value, container, seen)
    else:
        assert type(value) is annotation


def test_the_model_has_the_declared_types_and_the_schema_the_declared_keys():
    seen = set()
    _check_type(single(EVERY_KEY).load().model, model.Model, seen)
    declared = set(model.Service.__annotations__)
    assert declared - {key for owner, key in seen if owner is model.Service} == {"privileged", "profiles"}
    assert schema.SERVICE.keys.keys() - {"env_file", "label_file", "pull_refresh_after"} == declared


@pytest.mark.parametrize(
    ("text", "words", "operator"),
    [
        ("a  'b c'\"d\" ''", ["a", "b cd", ""], ""),
        (r"a\ b '\n' \n", ["a b", r"\n", "\n"], ""),
        ("echo x$(a b) `c d` $e", ["echo", "x$(a b)", "`c d`", "$e"], ""),
        ("a 2>log", ["a"], ">"),
        ("a; b", ["a"], ";"),
    ],
)
def test_a_command_is_split_into_words(text, words, operator):
    assert split_command(text) == (words, operator)


def test_durations_and_sizes():
    printed = [format_duration(parse_duration(text)) for text in ("0", "90s", "1w", "1.5h", "1500us", "-.5s")]
    assert printed == ["0s", "1m30s", "168h0m0s", "1h30m0s", "1.5ms", "-500ms"]
    assert [parse_size(text) for text in ("-1", "10b", "1.5k", "2 GiB")] == [-1, 10, 1536, 2**31]
    for parse, text in (
        (parse_duration, "30"),
        (parse_duration, "9999999w"),
        (parse_size, "1gi"),
        (parse_size, "1e99"),
    ):
        with pytest.raises(ValueError, match=text):
            parse(text)


@pytest.mark.parametrize(
    ("data", "expected"),
    [
        (b"# A comment.\n---\nx-a: {kind: b}\nservices: {}", True),
        (b'{"include": ["a.yaml"]}', True),
        ("services: {}".encode("utf-16"), True),
        (b"x-a: [\nservices:\n\ta: b", True),
        (b"services: {}\nkind: Config", False),
        (b"apiVersion: v1\ndata: {services: a}", False),
        (b"a: services", False),
        (b"- services", False),
        (b"\xff\x00\x01", False),
    ],
)
def test_compose_files_are_told_from_manifests(data, expected):
    assert is_compose(data) is expected
