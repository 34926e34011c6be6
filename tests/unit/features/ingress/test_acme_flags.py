"""The flags for an ACME authority."""

from types import SimpleNamespace

import pytest

from orchestra.base.errors import UsageError
from orchestra.cli.daemons.acme_flags import (
    FLAGS,
    LETS_ENCRYPT,
    acme_settings,
    master_arguments,
)


def options(**given):
    return SimpleNamespace(**{flag.attribute: flag.default_value for flag in FLAGS} | given)


def test_the_default_is_lets_encrypt_but_never_in_tests(monkeypatch):
    assert acme_settings(options()) is None
    monkeypatch.delenv("ORCHESTRA_ACME_DIRECTORY")
    assert acme_settings(options()).directory == LETS_ENCRYPT
    assert acme_settings(options(acme_directory="off")) is None


def test_up_passes_on_only_what_is_given():
    given = options(acme_directory="https://ca.lan:9000/dir", acme_unlimited=True)
    assert master_arguments(given) == ["--acme-directory=https://ca.lan:9000/dir", "--acme-unlimited=True"]


@pytest.mark.parametrize(
    ("given", "said"),
    [
        ({"acme_directory": "http://ca.lan/dir"}, "takes off, or a URL"),
        ({"acme_directory": "https://ada:secret@ca.lan/"}, "takes off, or a URL"),
        ({"acme_email": "ada"}, "takes one address"),
        ({"acme_ca_file": __file__}, "has no certificate in PEM"),
        ({"acme_ca_file": "/nonexistent"}, "No such file"),
        ({"acme_eab_file": __file__}, "must hold one line KEY_ID:HMAC_KEY"),
    ],
)
def test_a_mistake_ends_the_start(given, said):
    with pytest.raises(UsageError, match=said):
        acme_settings(options(**given))
