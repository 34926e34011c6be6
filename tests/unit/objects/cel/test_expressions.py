"""Expressions give the values, errors and estimates that Kubernetes gives."""

import copy
import re
from pathlib import Path
from typing import Any

import pytest
import yaml

from orchestra.objects import cel
from orchestra.security.access.oidc.claims import CLAIMS_ENVIRONMENT

DATA = Path(__file__).resolve().parents[3] / "testdata/cel"
SELF = yaml.safe_load((DATA / "self.yaml").read_text(encoding="utf-8"))
SELF_TYPE = cel.type_of_schema(SELF["schema"])
ENVIRONMENT = cel.Environment({"self": SELF_TYPE, "oldSelf": cel.optional_of(SELF_TYPE)})


def lines(name: str) -> list[str]:
    found = (DATA / name).read_text(encoding="utf-8").splitlines()
    return [line for line in found if line and not line.startswith("#")]


@pytest.mark.parametrize("line", lines("expressions.txt"))
def test_verdict(line: str) -> None:
    expression, *failure = re.split(r" (=>|!!) ", line)
    values = {"self": copy.deepcopy(SELF["value"])}
    if failure:
        with pytest.raises(
            cel.EvalError if failure[0] == "=>" else cel.CompileError, match=re.escape(failure[1])
        ):
            ENVIRONMENT.compile(expression).evaluate(values)
    else:
        assert ENVIRONMENT.compile(expression).evaluate(values) is True
    assert values == {"self": SELF["value"]}


@pytest.mark.parametrize("line", lines("costs.txt"))
def test_estimate(line: str) -> None:
    cost, expression = line.split(" ", 1)
    found = ENVIRONMENT.compile(expression).estimated_cost
    assert (str(found) if found <= 10**9 else "above") == cost


def test_each_mistake_is_shown_in_its_line() -> None:
    with pytest.raises(cel.CompileError) as refused:
        ENVIRONMENT.compile("self.flag &&\n  'é' + self.z == y")
    assert str(refused.value).splitlines() == [
        "ERROR: <input>:2:13: undefined field 'z'",
        " |   'é' + self.z == y",
        " | ............^",
        "ERROR: <input>:2:19: undeclared reference to 'y' (in container '')",
        " |   'é' + self.z == y",
        " | ..................^",
    ]


def test_a_program_knows_its_type_and_its_variables() -> None:
    program = ENVIRONMENT.compile("self.words.map(oldSelf, oldSelf)")
    assert (program.result_type, list(program.variables)) == (cel.list_of(cel.STRING), ["self"])


def test_an_optional_variable_is_read_by_its_schema() -> None:
    program = ENVIRONMENT.compile("oldSelf.?period.orValue(duration('1h')).getHours()")
    assert program.evaluate({"oldSelf": cel.NONE}) == 1
    assert program.evaluate({"oldSelf": cel.Optional(SELF["value"])}) == 48


def test_only_what_an_expression_touches_must_be_valid() -> None:
    values = {"self": {"count": 1, "name": 7, "since": "noon"}}
    assert ENVIRONMENT.compile("self.count == 1").evaluate(values) is True
    with pytest.raises(cel.EvalError, match="invalid data, expected string, got int"):
        ENVIRONMENT.compile("self.name").evaluate(values)
    with pytest.raises(cel.EvalError, match="Invalid date-time formatted string noon"):
        ENVIRONMENT.compile("self.since").evaluate(values)


def test_a_schema_may_refer_to_itself() -> None:
    tree = {"type": "object", "properties": {"size": {"type": "integer"}, "left": {"$ref": "tree"}}}
    of_type = cel.type_of_schema(tree, resolve=lambda schema: tree if "$ref" in schema else schema)
    assert cel.Environment({"tree": of_type}).compile("tree.left.left.size").result_type == cel.INT


def test_lazy_fields_are_computed_once_and_only_if_used() -> None:
    computed = []

    def field(name: str, value: Any) -> Any:
        computed.append(name)
        if value is None:
            raise cel.EvalError(f"{name} failed")
        return value

    fields = {"one": 1, "unused": 2, "bad": None}
    environment = cel.Environment({"variables": cel.object_type("Variables", dict.fromkeys(fields, cel.INT))})
    lazy = cel.Lazy({name: lambda name=name: field(name, fields[name]) for name in fields})
    assert environment.compile("variables.bad > 0 || variables.one == variables.one").evaluate(
        {"variables": lazy}
    )
    with pytest.raises(cel.EvalError, match="bad failed"):
        environment.compile("variables.bad").evaluate({"variables": lazy})
    assert computed == ["bad", "one"]


ADMISSION = cel.Environment({"authorizer": cel.AUTHORIZER, "authorizer.requestResource": cel.RESOURCE_CHECK})


@pytest.mark.parametrize(
    ("question", "asked"),
    [
        ("path('/healthz')", cel.AccessCheck("get", path="/healthz")),
        ("requestResource.subresource('log')", cel.AccessCheck("get", resource="pods", subresource="log")),
        (
            "serviceAccount('shop', 'bot').group('apps').resource('deployments').namespace('a').name('b')",
            cel.AccessCheck(
                "get", ("shop", "bot"), group="apps", resource="deployments", namespace="a", name="b"
            ),
        ),
        (
            "group('').resource('pods').labelSelector('a=b').fieldSelector('c=d')",
            cel.AccessCheck("get", resource="pods", label_selector="a=b", field_selector="c=d"),
        ),
    ],
)
def test_the_caller_answers_the_authorizer(question: str, asked: cel.AccessCheck) -> None:
    authorizer = cel.Authorizer(lambda check: cel.AccessDecision(check == asked, reason=repr(check)))
    values = {
        "authorizer": authorizer,
        "authorizer.requestResource": authorizer.resource_check(cel.AccessCheck(resource="pods")),
    }
    program = ADMISSION.compile(f"[authorizer.{question}.check('get')].map(d, d.allowed() ? '' : d.reason())")
    assert program.evaluate(values) == [""]


def test_an_expression_may_make_two_checks() -> None:
    values = {"authorizer": cel.Authorizer(lambda _: cel.AccessDecision(True))}
    check = "authorizer.path('/').check('get').allowed()"
    assert ADMISSION.compile(" && ".join([check] * 2)).evaluate(values) is True
    with pytest.raises(cel.CostLimitExceeded):
        ADMISSION.compile(" && ".join([check] * 3)).evaluate(values)


def test_an_exception_of_the_caller_is_not_absorbed() -> None:
    def decide(_: cel.AccessCheck) -> cel.AccessDecision:
        raise LookupError

    program = ADMISSION.compile("authorizer.path('/').check('get').allowed() || true")
    with pytest.raises(LookupError):
        program.evaluate({"authorizer": cel.Authorizer(decide)})


def test_the_rules_for_sign_in_have_the_newest_functions() -> None:
    program = CLAIMS_ENVIRONMENT.compile("claims.aud.includes('shop')")
    audiences = ("shop", ["blog", "shop"], "shopping", [])
    assert [program.evaluate({"claims": {"aud": each}}) for each in audiences] == [True, True, False, False]
