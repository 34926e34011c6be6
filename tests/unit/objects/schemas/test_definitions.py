"""The checks of a CustomResourceDefinition's schemas."""

import json
import re

import pytest

from orchestra.objects.generic.validation import validate_create, validate_update, warnings_of
from orchestra.objects.inline_validation import TooSlowForInline, run_inline
from tests.unit.objects.schemas.making import TEXT, definition_of, having, list_of, ruled, table

START = r"spec\.versions\[0\](\.schema\.openAPIV3Schema)?"


def said(violations):
    return sorted(re.sub(START, "", f"{one.path}: {one.message}") for one in violations)


@pytest.mark.parametrize("row", table("definitions.yaml"), ids=lambda row: json.dumps(row)[:70])
def test_the_verdicts_are_those_of_kubernetes(row):
    made = definition_of(row.get("root") or having(spec=row["field"]), **row.get("version", {}))
    assert said(validate_create(made)) == sorted(row.get("said", []))


def test_only_an_unknown_format_of_a_string_is_warned_of():
    root = having(
        a=TEXT | {"format": "color"}, b=TEXT | {"format": "date-time"}, c={"type": "integer", "format": "x"}
    )
    assert [str(one) for one in warnings_of(definition_of(root))] == ['unrecognized format "color"']


def test_an_update_checks_only_the_schemas_that_it_changes():
    large = having(**{f"field{number}": TEXT for number in range(2000)})
    old, new = definition_of(large), definition_of(large)
    new.spec.names.shortNames.append("w")
    assert run_inline(lambda: validate_update(new, old)) == []
    new.spec.versions[0].schema.openAPIV3Schema.properties["more"].type = "text"
    with pytest.raises(TooSlowForInline):
        run_inline(lambda: validate_update(new, old))
    assert "Unsupported value" in str(*validate_update(new, old))


def test_a_status_subresource_restricts_an_unchanged_schema():
    root = {"type": "object", "minProperties": 1}
    [violation] = validate_update(definition_of(root, subresources={"status": {}}), definition_of(root))
    assert "if the status subresource is enabled" in violation.message


def test_a_served_kind_may_keep_but_not_get_a_placeholder_for_its_ca_bundle():
    def converted(bundle, *, established=True):
        made = definition_of(having(spec=TEXT))
        made.spec.conversion.strategy = "Webhook"
        webhook = made.spec.conversion.webhook
        webhook.conversionReviewVersions.append("v1")
        webhook.clientConfig.url, webhook.clientConfig.caBundle = "https://example.com", bundle
        made.status.conditions.add(type="Established", status=str(established))
        return made

    assert validate_create(converted(b"\n")) == []
    assert validate_update(converted(b"\n"), converted(b"", established=False)) == []
    assert validate_update(converted(b"\n"), converted(b"other")) == []
    assert "unable to load root certificates" in str(*validate_update(converted(b"\n"), converted(b"")))


@pytest.mark.parametrize("raw", [b"[" * 70 + b"]" * 70, b"[" * 100_000, b"NaN", b"1e999", b"\xff"])
def test_a_default_that_comes_as_protobuf_must_be_json_of_bounded_depth(raw):
    made = definition_of(having(spec={"x-kubernetes-preserve-unknown-fields": True}))
    made.spec.versions[0].schema.openAPIV3Schema.properties["spec"].default.raw = raw
    assert "must be JSON with at most 64 levels" in str(*validate_create(made))


def test_endless_rules_are_refused():
    rules = [f"self != '{'a' * 90_000}{number}'" for number in range(30)]
    [violation] = validate_create(definition_of(having(spec=list_of(ruled(TEXT, *rules)))))
    assert "checking the schemas takes more than" in violation.message
