"""Custom objects against their schemas."""

import copy
import json

import pytest
from hypothesis import given
from hypothesis import strategies as st

from orchestra.base.errors import TooLarge
from orchestra.objects.inline_validation import TooSlowForInline, run_inline
from orchestra.objects.schemas.faults import FAULTS_MAX
from orchestra.objects.schemas.field_paths import resolve_field_path
from orchestra.objects.schemas.formats import format_check
from tests.unit.objects.schemas.making import TEXT, having, list_of, ruled, schema_of, table

TABLE = table("objects.yaml")
# These formats look for a part of a text.
LENIENT = ("creditcard", "date-time", "duration")
NUMBER = {"type": "integer"}


def written(schema, case):
    obj = {"spec": copy.deepcopy(case["value"])}
    old = {"spec": copy.deepcopy(case["old"])} if "old" in case else None
    warned = [f'unknown field "{problem.field}"' for problem in schema.prune(obj)]
    schema.default(obj)
    return obj.get("spec"), schema.validate(obj, old, warnings=warned), sorted(warned)


@pytest.mark.parametrize("row", TABLE, ids=lambda row: json.dumps(row["schema"])[:60])
def test_the_answers_are_those_of_kubernetes(row):
    schema = schema_of(having(spec=row["schema"]))
    for case in row["cases"]:
        stored, violations, warned = written(schema, case)
        # Kubernetes names no field for a fault of allOf, anyOf, oneOf or not.
        said = (one._replace(path="") if '" must ' in one.message else one for one in violations)
        said = (f"{one.reason.removeprefix('FieldValue')}/{one}" for one in said)
        assert (sorted(said), warned) == (sorted(case.get("said", [])), case.get("warned", [])), case
        if not violations:
            assert json.dumps(stored, sort_keys=True) == json.dumps(
                case.get("stored", case["value"]), sort_keys=True
            )


def test_an_unknown_field_gets_a_suggestion():
    schema = schema_of(having(spec=having(replicas=NUMBER, ports=list_of(having(protocol=TEXT)))))
    problems = schema.prune({"metadata": {"any": 1}, "spec": {"replica": 1, "protocol": "TCP", "other": 1}})
    assert [str(problem.violation()) for problem in problems] == [
        'spec.replica: unknown field, did you mean "replicas"?',
        'spec.protocol: unknown field here, did you mean "ports[].protocol"?',
        "spec.other: unknown field",
    ]


def test_malformed_metadata_of_an_embedded_resource_is_reported_after_many_unknown_fields():
    schema = schema_of(having(spec={**having(a=TEXT), "x-kubernetes-embedded-resource": True}))
    obj = {"spec": {"metadata": {"labels": 5}, **{f"x{number}": 1 for number in range(2000)}}}
    last = schema.prune(obj)[-1]
    assert (last.field, last.reason) == ("spec.metadata.labels", "FieldValueTypeInvalid")


def test_a_write_of_the_status_checks_the_status_and_all_rules():
    root = ruled(
        having(spec=NUMBER | {"maximum": 1}, status=NUMBER | {"minimum": 0}), "self.status <= self.spec"
    )
    schema, old = schema_of(root), {"spec": 5, "status": 0}

    def paths(status):
        return [one.path for one in schema.validate({"spec": 5, "status": status}, old, status_only=True)]

    assert (paths(1), paths(-1), paths(6)) == ([], ["status"], [""])


def test_a_new_fault_is_found_behind_many_old_ones():
    schema = schema_of(having(spec={"type": "object", "additionalProperties": NUMBER | {"minimum": 1}}))
    old = {"spec": {str(number): 0 for number in range(3 * FAULTS_MAX)}}
    assert len(schema.validate(old)) == FAULTS_MAX
    assert [one.path for one in schema.validate({"spec": {**old["spec"], "new": 0}}, old)] == ["spec.new"]


def test_defaults_are_copies():
    schema = schema_of(having(spec=list_of(TEXT, default=["a"])))
    first, second = {}, {}
    assert schema.default(first)
    first["spec"].append("b")
    schema.normalize_stored(second)
    assert (second, schema.default(second)) == ({"spec": ["a"]}, False)
    assert not schema_of(having(spec=TEXT)).has_defaults


def test_defaults_that_multiply_refuse_a_write_and_not_a_read():
    field = TEXT | {"default": "a"}
    for _ in range(12):
        field = list_of(having(inner=field), default=[{}] * 10)
    schema, stored = schema_of(having(spec=field)), {}
    with pytest.raises(TooLarge, match="the defaults of the schema add more than"):
        schema.default({})
    schema.normalize_stored(stored)
    assert len(json.dumps(stored)) < 1_000_000


def test_equal_subtrees_are_one_node():
    part = having(name=TEXT)
    one, other = schema_of(having(a=part, b=part)).root, schema_of(having(c=part)).root
    assert one.properties["a"] is one.properties["b"] is other.properties["c"]


@pytest.mark.parametrize(
    ("field", "value"),
    [
        (TEXT | {"pattern": "[ab]*a[ab]{999}c"}, "a" * 1_200_000),
        (list_of(NUMBER, anyOf=[{"items": {"maximum": -1}}] * 2000), [0] * 20_000),
        (
            list_of({"type": "object", "enum": [{}]} | {"allOf": [{"enum": [{}]}] * 500}),
            [{"a": "b" * 1_000_000}],
        ),
    ],
    ids=["pattern", "alternatives", "enums"],
)
def test_work_that_schema_and_object_multiply_is_refused(field, value):
    schema = schema_of(having(spec=field))
    with pytest.raises(TooSlowForInline):
        run_inline(lambda: schema.validate({"spec": value}))
    [violation] = schema.validate({"spec": value})
    assert "takes more than 2000000 steps" in violation.message


def test_large_sets_and_enums_need_no_thread():
    names = [f"name-{number}" for number in range(20_000)]
    schema = schema_of(having(spec=list_of(TEXT | {"enum": names}, **{"x-kubernetes-list-type": "set"})))
    unsupported, repeated = run_inline(lambda: schema.validate({"spec": [*names, "name-7", "other"]}))
    assert str(repeated) == 'spec[20000]: Duplicate value: "name-7"'
    assert unsupported.message.endswith('"name-99", …')


def test_a_costly_rule_needs_time_and_then_meets_the_limit_of_kubernetes():
    schema = schema_of(having(spec=ruled(list_of(NUMBER), "self.all(a, self.all(b, a == b))", "false")))
    with pytest.raises(TooSlowForInline):
        run_inline(lambda: schema.validate({"spec": [1] * 150}))
    assert [one.message for one in schema.validate({"spec": [1] * 150})] == [
        "Invalid value: failed rule: false"
    ]
    [violation] = schema.validate({"spec": [1] * 1000})
    assert "no further validation rules will be run due to call cost exceeds limit" in violation.message


def test_a_long_key_is_cut_in_messages():
    schema = schema_of(having(spec={"type": "object", "additionalProperties": list_of(TEXT)}))
    violations = schema.validate({"spec": {"k" * 1_000_000: [1] * 1000}})
    assert sum(len(str(one)) for one in violations) < 200_000


KEYS = st.sampled_from(
    ["a", "b", "k", "m", "port", "kind", "apiVersion", "metadata", "name", "min", "\ud800"]
)
VALUES = st.recursive(
    st.none() | st.booleans() | st.integers() | st.floats(allow_nan=False, allow_infinity=False) | KEYS,
    lambda inner: st.lists(inner, max_size=3) | st.dictionaries(KEYS, inner, max_size=3),
    max_leaves=8,
)
SCHEMAS = [schema_of(having(spec=row["schema"])) for row in TABLE]


@given(VALUES, VALUES)
def test_any_value_gets_an_answer_and_pruning_twice_changes_nothing(value, old):
    for schema in SCHEMAS:
        stored, _, _ = written(schema, {"value": value, "old": old})
        assert schema.prune({"spec": stored}) == []


@given(st.text('aZ09 .:/@<>"\\%[]()-=Tµ\n\ud800²', max_size=30))
def test_any_text_is_checked_by_a_format_and_as_a_path(text):
    for row in TABLE:
        if check := format_check(row["schema"].get("format", "")):
            assert not check(f"{text}\0") or row["schema"]["format"] in LENIENT
    try:
        steps, node = resolve_field_path(SCHEMAS[0].root, text)
    except ValueError:
        return
    assert (steps, node) == ((), SCHEMAS[0].root)


def test_a_message_expression_that_gives_null_falls_back_to_the_message():
    rule = {"rule": "false", "message": "is wrong", "messageExpression": "self[0]"}
    names = list_of({**TEXT, "nullable": True}, **{"x-kubernetes-validations": [rule]})
    (violation,) = schema_of(having(names=names)).validate({"names": [None]})
    assert str(violation).endswith(": is wrong")


def test_a_message_expression_gets_old_self_if_another_rule_uses_it():
    rules = [{"rule": "self != oldSelf"}, {"rule": "false", "messageExpression": "'was ' + oldSelf"}]
    schema = schema_of(having(name={**TEXT, "x-kubernetes-validations": rules}))
    (violation,) = schema.validate({"name": "b"}, {"name": "a"})
    assert str(violation).endswith(": was a")
