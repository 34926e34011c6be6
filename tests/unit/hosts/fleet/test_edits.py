"""What becomes of the owner's edits in /etc/orchestra."""

import pytest

from orchestra.base.errors import OrchestraError
from orchestra.hosts.fleet import edits
from orchestra.hosts.fleet.remote import parse_record
from orchestra.hosts.services.environment import changed_in_session

REFUSED = "refused"


class Host:
    """One flag of a file, through several runs. None stands for its absence."""

    def __init__(self, value):
        self.edit(value)
        self.record = edits.record_of(self.file, (), self.file)

    def edit(self, value):
        self.file = {} if value is None else {"v": value}

    def run(self, value, *, is_from_inventory=True):
        generated = {} if value is None else {"v": value}
        kept = edits.kept_edits(self.record, self.file, generated, is_from_inventory=is_from_inventory)
        if is_from_inventory and edits.conflicts(self.record, kept, generated):
            return REFUSED
        self.file = edits.with_edits(generated, kept)
        self.record = edits.record_of(self.file, kept, generated)
        return self.file.get("v")


@pytest.mark.parametrize(
    ("written", "edited", "inventory", "result"),
    [
        (1, 1, 2, 2),
        (1, 1, None, None),
        (None, 2, None, 2),
        (1, 2, 1, 2),
        (1, 2, None, 2),
        (1, 2, 2, 2),
        (1, None, 1, None),
        (1, None, 3, 3),
        (1, 2, 3, REFUSED),
        (None, 2, 3, REFUSED),
    ],
)
def test_an_edit_is_kept_or_the_run_is_refused(written, edited, inventory, result):
    host = Host(written)
    host.edit(edited)
    assert [host.run(inventory), host.run(inventory)] == [result, result]


def test_an_inventory_takes_over_an_edit_by_agreeing_with_it():
    host = Host(None)
    host.edit(2)
    assert [host.run(2), host.run(3), host.run(None)] == [2, 3, None]


def test_flags_that_another_computer_has_read_from_the_file_stay_edits():
    host = Host(None)
    host.edit(2)
    assert [host.run(2, is_from_inventory=False), host.run(None)] == [2, 2]
    host.run(2, is_from_inventory=False)
    host.edit(None)
    assert host.run(2, is_from_inventory=False) is None


def test_comments_and_spellings_survive_a_change_of_other_flags():
    kept = "# Why.\nlabels: {firmware: 1.10}  # Not 1.1.\n\n# Next.\n"
    former = {"labels": {"firmware": 1.1}, "tls-san": ["a", "b"], "v": 1}
    settings = {"labels": {"firmware": 1.1}, "v": 2, "name": "x"}
    text = edits.changed_text(f"{kept}tls-san:\n- a\n# Too.\n- b\nv: 1", former, settings)
    assert text == f"{kept}v: 2\nname: x\n"
    assert edits.changed_text('{"v": 1}', {"v": 1}, {"v": 2}) == "v: 2\n"


@pytest.mark.parametrize(
    ("stored", "former", "is_taken"),
    [
        ("edited", "a", False),
        ("edited", None, False),
        (None, "a", False),
        (None, None, True),
        ("b", "b", True),
    ],
)
def test_a_variable_of_the_ssh_session_is_taken_only_when_it_changes(stored, former, is_taken):
    stored, former = ({"HTTP_PROXY": value} if value else {} for value in (stored, former))
    assert bool(changed_in_session(stored, former, {"HTTP_PROXY": "a"})) == is_taken


@pytest.mark.parametrize(
    "text", ['{"generated": {', "[]", '{"x": 1}', '{"generated": 1}', '{"copied_edits": [[]]}']
)
def test_a_damaged_record_is_named_with_its_remedy(text):
    assert parse_record("agent", '{"generated": {"a": 1}, "copied_edits": ["a"]}').generated == {"a": 1}
    with pytest.raises(OrchestraError, match="agent-settings: is damaged: delete it"):
        parse_record("agent", text)
