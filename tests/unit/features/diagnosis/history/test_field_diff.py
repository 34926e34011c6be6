"""A change is told by the fields that it has changed."""

import pytest
from hypothesis import given
from hypothesis import strategies as st

from orchestra.features.diagnosis.control.history.field_diff import FIELDS_MAX, changed_fields

WEB, LOG = {"name": "web", "image": "web:1"}, {"name": "log", "image": "log:1"}


@pytest.mark.parametrize(
    ("old", "new", "lines"),
    [
        ({"spec": {"replicas": 3}}, {"spec": {"replicas": 5}}, ["spec.replicas: 3 → 5"]),
        ({"c": [WEB, LOG]}, {"c": [WEB, LOG | {"image": "log:2"}]}, ["c[log].image: log:1 → log:2"]),
        ({"c": [WEB]}, {"c": [WEB, LOG]}, ["c[log].image: none → log:1"]),
        ({"c": [WEB, LOG]}, {"c": [LOG, WEB]}, ["c: one order → another"]),
        ({"c": [{"name": "a"}]}, {"c": []}, ['c: [{"name": "a"}] → []']),
        ({"args": ["a"]}, {"args": ["a", "b"]}, ['args: ["a"] → ["a", "b"]']),
        ({}, {"emptyDir": {}}, ["emptyDir: none → {}"]),
        ({"text": "a\n b"}, {"text": ""}, ['text: a b → ""']),
        ({"status": 1, "metadata": {"generation": 1}}, {"status": 2, "metadata": {"generation": 2}}, []),
    ],
)
def test_changed_fields(old, new, lines):
    assert changed_fields(old, new, with_values=True) == lines


def test_secret_values_are_left_out():
    assert changed_fields({"data": {"key": "a"}}, {"data": {"key": "b"}}, with_values=False) == ["data.key"]


TEXTS = st.text(st.characters() | st.just("\ud800"), max_size=300)
VALUES = st.recursive(
    st.none() | st.integers() | TEXTS,
    lambda inner: st.lists(inner, max_size=3) | st.dictionaries(st.just("name") | TEXTS, inner, max_size=3),
    max_leaves=12,
)


@given(VALUES, VALUES)
def test_any_change_gives_a_few_short_lines_that_can_be_sent(old, new):
    lines = changed_fields({"spec": old}, {"spec": new}, with_values=True)
    assert bool(lines) == (old != new)
    assert len(lines) <= FIELDS_MAX + 1
    assert all(len(line.encode()) < 1400 for line in lines)
