"""The registry of kinds: what every kind's module must provide."""

from importlib import import_module

import pytest

from orchestra.objects import kinds
from orchestra.objects.codec import schema_of
from orchestra.objects.generic import docs
from orchestra.objects.generic.docs import field_doc, message_doc
from orchestra.objects.kinds import DEPLOYMENT, KINDS, Kind, kind_named, kind_of
from orchestra.objects.printers.description import Description
from orchestra.objects.strategies.strategy import Strategy, WorkloadStrategy, strategy_of
from orchestra.pb import api_v1_pb2 as api

NOW_NS = 1_700_000_000 * 10**9

EVERY_KIND = pytest.mark.parametrize("kind", KINDS, ids=lambda kind: kind.kind)


def messages_of(kind: Kind) -> dict[str, set[str]]:
    """The fields of every message in objects of a kind, by the message's name."""
    found: dict[str, set[str]] = {}
    waiting, seen = [schema_of(kind.message)], set[str]()
    while waiting:
        schema = waiting.pop()
        if schema.name in seen:
            continue
        seen.add(schema.name)
        found.setdefault(schema.name.rsplit(".", 1)[-1], set()).update(schema.by_name)
        waiting += [field.schema for field in schema if field.schema is not None]
    found[kind.kind] |= {"apiVersion", "kind"}
    return found


def test_registry_has_the_kinds_of_the_api() -> None:
    assert {kind.oneof: kind.number for kind in KINDS} == {
        field.name: field.number for field in api.Object.DESCRIPTOR.fields if field.name != "custom"
    }
    assert {kind.oneof.upper(): kind.number for kind in KINDS} == {
        name: number for name, number in api.Kind.items() if number
    }


def test_names_of_kinds_are_unique() -> None:
    names = [name for kind in KINDS for name in {kind.plural, kind.singular, *kind.short_names}]
    assert len(names) == len(set(names))


@EVERY_KIND
def test_kind_is_found_by_object_and_name(kind: Kind) -> None:
    assert kind_of(kind.new()) is kind
    assert kind.message.DESCRIPTOR.name == kind.kind
    for name in (kind.kind, kind.plural, kind.singular, kind.resource, *kind.short_names):
        assert kind_named(name) is kind


@EVERY_KIND
def test_strategy_overrides_only_what_the_api_calls(kind: Kind) -> None:
    called = {*Strategy.__annotations__, *dir(WorkloadStrategy)}
    own = {name for name in vars(type(strategy_of(kind))) if not name.startswith("_")}
    assert own <= called


@pytest.mark.parametrize("kind", [kind for kind in KINDS if kind.scalable], ids=lambda kind: kind.kind)
def test_scalable_kind_has_the_fields_that_scale_and_up_read(kind: Kind) -> None:
    obj = kind.new()
    assert "replicas" in obj.spec.DESCRIPTOR.fields_by_name
    counts = {"observedGeneration", "replicas", "availableReplicas", "conditions"}
    assert counts <= set(obj.status.DESCRIPTOR.fields_by_name)


@EVERY_KIND
def test_row_fits_the_columns(kind: Kind) -> None:
    columns = (*strategy_of(kind).columns, *strategy_of(kind).wide_columns)
    assert len(strategy_of(kind).table_row(kind.new(), NOW_NS)) == len(columns)
    assert "NAME" in columns


@EVERY_KIND
def test_empty_object_is_described(kind: Kind) -> None:
    out = Description(NOW_NS)
    strategy_of(kind).describe(out, kind.new(), ())
    assert out.sections[0]


@EVERY_KIND
def test_every_field_of_the_object_is_documented(kind: Kind) -> None:
    assert message_doc(kind, kind.kind)
    fields = ["apiVersion", "kind", *schema_of(kind.message).by_name]
    assert [field for field in fields if not field_doc(kind, kind.kind, field)] == []


@EVERY_KIND
def test_documented_fields_exist(kind: Kind) -> None:
    # The kinds of one API group may share their texts.
    sharing = [each for each in KINDS if strategy_of(each).docs is strategy_of(kind).docs]
    messages = {name: fields for each in sharing for name, fields in messages_of(each).items()}
    documented = {(message, field) for message, fields in strategy_of(kind).docs.items() for field in fields}
    assert [f"{m}.{f}" for m, f in documented if f and f not in messages.get(m, ())] == []


def test_documented_fields_of_shared_messages_exist() -> None:
    messages: dict[str, set[str]] = {}
    for kind in KINDS:
        for name, fields in messages_of(kind).items():
            messages.setdefault(name, set()).update(fields)
    documented = {
        (message, field) for part in docs.SHARED for message, fields in part.items() for field in fields
    }
    assert [f"{m}.{f}" for m, f in documented if f and f not in messages.get(m, ())] == []
    assert field_doc(DEPLOYMENT, "PodSpec", "containers")
    assert field_doc(DEPLOYMENT, "Nothing", "nowhere") == ""


def test_each_kind_is_annotated_with_its_own_message() -> None:
    """mypy trusts these annotations, because a kind finds its message by name."""
    constants = {name: value for name, value in vars(kinds).items() if isinstance(value, Kind)}
    assert len(constants) == len(KINDS)
    for name, kind in constants.items():
        module, message = kinds.__annotations__[name].removeprefix("Kind[").removesuffix("]").split(".")
        assert getattr(import_module(f"orchestra.pb.{module}"), message) is kind.message
