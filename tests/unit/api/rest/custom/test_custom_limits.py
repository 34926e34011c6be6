"""What is too large is refused before its cost is paid, and what is only large works."""

import json

import pytest
import yaml

from orchestra.objects.cel import patterns
from orchestra.objects.expressions.compiling import ExpressionTexts, compile_cached
from orchestra.objects.generic.defaults import with_defaults
from orchestra.objects.generic.validation import validate_create
from orchestra.objects.inline_validation import TooSlowForInline, run_inline
from orchestra.objects.schemas.nodes import compile_node
from tests.unit.api.rest.custom.widgets import APPLY, MERGE, good, path, widget
from tests.unit.objects.custom.samples import crd, custom, definition, manifest, version
from tests.unit.objects.schemas.making import TEXT, definition_of, having, ruled, schema_of

DEFINITIONS = "/apis/apiextensions.k8s.io/v1/customresourcedefinitions"
LARGE = r"\pL{1,80}"


def large_rules(count):
    """Each has a literal pattern, the same one, of 100,000 instructions."""
    return [f"'{number}'.matches(r'{LARGE}')" for number in range(count)]


async def test_a_large_definition_takes_every_verb(rest):
    properties = {f"field{number}": {**TEXT, "description": "x" * 1000} for number in range(150)}
    sent, place = manifest(version(schema=having(**properties))), f"{DEFINITIONS}/widgets.example.com"
    await good(rest, "PATCH", f"{place}?fieldManager=a", sent, APPLY)
    await good(rest, "PATCH", place, {"metadata": {"labels": {"a": "b"}}}, MERGE)
    applied = await good(rest, "PATCH", f"{place}?fieldManager=b", sent, APPLY)
    assert applied["metadata"]["labels"] == {"a": "b"}
    assert applied["spec"]["versions"][0]["schema"]["openAPIV3Schema"]["properties"] == properties
    [listed] = yaml.load(
        (await rest.ask("GET", DEFINITIONS, accept="application/yaml")).body, yaml.CSafeLoader
    )["items"]
    assert listed["spec"] == applied["spec"] == json.loads((await rest.ask("GET", place)).body)["spec"]


async def test_an_object_with_long_lists_applies_and_loses_what_is_left_out(rest):
    rest.objects.kinds.add(defined := definition(version()))
    rules = [{"alert": f"a{number}", "expr": "x" * 200} for number in range(2000)]
    await rest.objects.apply(custom(defined.storage, "a", spec={"rules": rules, "more": [1], "size": 1}))
    applied, _ = await rest.objects.apply(custom(defined.storage, "a", spec={"rules": rules[1:]}))
    assert json.loads(applied.content) == {"spec": {"rules": rules[1:]}}


async def test_the_metadata_of_a_custom_object_has_the_limit_of_other_objects(rest):
    rest.objects.kinds.add(definition(version()))
    sent = widget()
    sent["metadata"]["labels"] = {f"a{number}": "" for number in range(25_000)}
    answer = await rest.ask("POST", path(), sent)
    assert answer.status == 413
    assert 'the metadata of widget "a" has more than 25000 values' in answer.json["message"]


def test_versions_are_limited():
    [violation] = validate_create(with_defaults(crd(*(version(f"v{number}") for number in range(1, 102)))))
    assert str(violation) == "spec.versions: Too many: 101: must have at most 100 items"


def test_too_many_rules_are_refused_before_the_first_is_compiled():
    rule = f"self != '{'a' * 50_000}'"
    made = definition_of(having(**{f"a{n}": ruled({**TEXT, "maxLength": n}, rule) for n in range(20)}))
    root = compile_node(made.spec.versions[0].schema.openAPIV3Schema)
    assert "takes more than 4000000 steps" in str(*validate_create(made))
    assert not any(each.compiled_rules for each in root.properties.values())


def test_the_patterns_of_rules_count_as_steps():
    made = definition_of(having(a=ruled(TEXT, *large_rules(100))))
    assert "takes more than 4000000 steps" in str(*validate_create(made))


async def test_the_patterns_of_a_policy_are_limited_together(rest):
    rule = {"apiGroups": [""], "apiVersions": ["v1"], "operations": ["CREATE"], "resources": ["pods"]}
    spec = {
        "matchConstraints": {"resourceRules": [rule]},
        "validations": [{"expression": each} for each in large_rules(30)],
    }
    place = "/apis/admissionregistration.k8s.io/v1/validatingadmissionpolicies"
    answer = await rest.ask("POST", place, {"metadata": {"name": "a"}, "spec": spec})
    assert answer.status == 422
    assert "at most 2000000 instructions together" in answer.json["message"]


def test_compiled_sources_are_remembered_up_to_a_size_in_all():
    def source(number):
        return ExpressionTexts((f"true // {number} {'x' * 16_000}",))

    made = [compile_cached(source(number)) for number in range(40)]
    assert compile_cached(source(24)) is made[24]
    assert compile_cached(source(0)) is not made[0]


def test_the_loop_compiles_no_large_pattern():
    schema = schema_of(having(a={**TEXT, "pattern": f"{LARGE}new"}))
    before = patterns._compile_large.cache_info()
    with pytest.raises(TooSlowForInline):
        run_inline(schema.validate, {"a": "renew"})
    assert patterns._compile_large.cache_info() == before
    assert schema.validate({"a": "renew"}) == []


def test_unicode_classes_are_limited():
    with pytest.raises(patterns.PatternError, match="more than 256 Unicode classes"):
        patterns.compile_pattern(r"[\pL\PN]" * 129)
