"""Secrets in texts, and the URLs that are accepted. Nothing here is sent."""

import pytest

from orchestra.features.diagnosis.control.notifications.apprise_process import load_service
from orchestra.features.diagnosis.control.notifications.messages import fit, without_secrets
from orchestra.features.diagnosis.model.notifications import former_id
from orchestra.objects.problems.problem import Problem, Severity

# Apprise imports this module on the Pythons that still have it.
pytestmark = pytest.mark.filterwarnings("ignore:'imghdr' is deprecated:DeprecationWarning")


@pytest.mark.parametrize(
    "text",
    [
        "cannot reach postgres://app:swordfish@db:5432/shop",
        "cannot reach s3://key:a/swordfish@example.org",
        'GET "https://example.org/blob?X-Amz-Signature=swordfish": 403',
        "https://example.org/hooks/swordfish.",
        "app:swordfish@tcp(db:3306)/shop",
        "DB_PASSWORD='a swordfish' is wrong",
        '{"token": "swordfish"}',
        "Authorization: Bearer swordfish",
        "It lacks the dump of db: its command exited with code 1: no login with swordfish.",
        "ghp_A1swordfish0123456789",
        "word " * 155 + "https://swordfish" + "x" * 50 + "@example.org",
    ],
)
def test_credentials_are_removed(text):
    assert "swordfish" not in without_secrets(text)


def test_a_cause_stays_readable():
    text = f'Its image example.org:5000/a:1@sha256:{"a1" * 32} needs the secret "db". Run `x --after=5m`.'
    assert without_secrets(text) == text
    assert without_secrets("no user\nswordfish", ["sword", "swordfish"]) == "no user [hidden]"


def test_an_entry_that_is_too_long_by_itself_is_cut():
    assert fit(["one two three " * 100, "b" * 100], 50) == "one two three\n\n... and 1 more: orchestra status"


def test_a_former_id_does_not_change_with_ages_or_causes():
    def id_from_text(cause):
        return former_id(Problem("persistentvolumeclaim/db/copies", Severity.PROBLEM, cause, ""))

    assert id_from_text("Claim a/db-0 is 3h old: x.") == id_from_text("Claim a/db-0 is 2d1h old (y).")
    assert id_from_text("Claim a/db-0 is old.") != id_from_text("Claim a/db-1 is old.")


@pytest.mark.parametrize(
    ("url", "service"),
    [
        ("ntfys://ntfy.sh/topic", "NotifyNtfy"),
        ("https://ntfy.sh/topic", "NotifyNtfy"),
        ("mailtos://me:word@example.org?smtp=mail.example.org&to=me@example.org", "NotifyEmail"),
        ("tgram://123456789:abcdefg_hijklmnop/1234", "NotifyTelegram"),
        ("https://hooks.slack.com/services/T00000000/B00000000/abcdefgh", "NotifySlack"),
        (f"https://discord.com/api/webhooks/{'1' * 18}/{'t' * 64}", "NotifyDiscord"),
        ("https://example.org/hook?template=a", "NotifyJSON"),
        ("jsons://example.org/hook?+Authorization=a", "NotifyJSON"),
    ],
)
def test_the_manual_s_urls(url, service):
    assert type(load_service(url)).__name__ == service


@pytest.mark.parametrize(
    "url",
    [
        "macosx://a",
        "tgram://nonsense",
        "http://[",
        "workflows://example.org/a/b?template=file",
        "workflows://example.org/a/b?image=no&%54emplate=file",
        "https://hooks.slack.com/services/T00000000/B00000000/abcdefgh?template=file",
        "mailtos://me:word@example.org?pgppub=file",
    ],
)
def test_malformed_urls_and_those_that_use_the_master_s_files_are_refused(url):
    assert load_service(url).is_invalid
