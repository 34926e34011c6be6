"""A login in a URL reaches the URL's host whole, or the URL is refused. Nothing here is sent."""

from urllib.parse import quote

import pytest
from yarl import URL

from orchestra.base.url_logins import with_escaped_proxy_login
from orchestra.features.diagnosis.control.notifications.apprise_process import load_service
from orchestra.features.diagnosis.model.notifications import read_destination

# Apprise imports this module on the Pythons that still have it.
pytestmark = pytest.mark.filterwarnings("ignore:'imghdr' is deprecated:DeprecationWarning")

FORMS = [
    "ntfy://{}@own.test:8080/alerts",
    "ntfys://{}@own.test/alerts",
    "mailtos://{}@own.test?smtp=mail.own.test&to=me@own.test",
    "mailto://{}@own.test",
    "matrixs://{}@own.test/#room",
    "signals://{}@own.test/+15551234567/+15557654321",
    "gotifys://{}@own.test/token",
    "hassios://{}@own.test/token",
    "mmosts://{}@own.test/token",
    "apprises://{}@own.test/token",
    "workflows://{}@own.test/workflow/signature",
    "forms://{}@own.test/hook",
    "jsons://{}@own.test/hook",
    "https://{}@own.test/hook",
]
USERS = ["ada", "ada@other.test"]
CLEAR = ["sw0rd", "sw0rd@other.test", "sw0rd:x", "@sw0rd@", "sw0rd%", "sw0rd[x]\\ +&;=", "sw0rdä"]
UNCLEAR = [
    "sw0rd/x", "80/sw0rd", "/sw0rd", "sw0rd/", "sw0rd#x", "80#sw0rd", "sw0rd?x", "80?sw0rd=x",
    "x@other.test/sw0rd", "x@other.test?sw0rd", "x@other.test#sw0rd",
]  # fmt: skip


def service_of(url):
    return load_service(read_destination({"url": url.encode()}).url)


@pytest.mark.parametrize("form", FORMS)
def test_a_login_reaches_its_host_whole(form):
    written = {each: each for each in CLEAR} | {each: quote(each, safe="") for each in [*UNCLEAR, "a%41"]}
    for user in USERS:
        for password, text in written.items():
            service = service_of(form.format(f"{user}:{text}"))
            assert (service.host, service.user, service.password) == ("own.test", user, password)


@pytest.mark.parametrize(("key", "form"), [*(("url", each) for each in FORMS), ("heartbeat", FORMS[-1])])
def test_an_unclear_host_is_refused_with_the_remedy_and_without_the_password(key, form):
    logins = [f"{user}:{password}" for user in USERS for password in UNCLEAR]
    for login in [*logins, "sw0rd/x", "other.test#x:sw0rd"]:
        with pytest.raises(ValueError, match="%2F") as refused:
            read_destination({key: form.format(login).encode()})
        assert "sw0rd" not in str(refused.value)


@pytest.mark.parametrize(
    "url",
    [
        "ntfy://own.test",
        "ntfys://own.test?to=alerts",
        "ntfy://ada:sw0rd/alerts",
        "ntfy://ada:sw0rd@own.test/alerts?mode=cloud",
        "matrixs://token@own.test",
        "mailtos://ada@other.test:sw0rd@own_test",
    ],
)
def test_no_url_falls_back_to_a_server_that_it_does_not_name(url):
    assert "names no server" in service_of(url).why


@pytest.mark.parametrize(
    "url",
    [
        "ntfys://ntfy.sh?to=alerts",
        "tgram://123456789:abcdefg_hijklmnop/@channel",
        "https://own.test/webhookb2/a@b/IncomingWebhook/c",
        "mailtos://own.test:587?user=ada@own.test&pass=a/b@c&to=me@own.test,you@own.test",
        "mailtos://ada:sw0rd@own.test/me%40own.test",
    ],
)
def test_urls_without_a_doubt_stay_as_they_are(url):
    assert read_destination({"url": url.encode()}).url == url
    assert service_of(url).service_name


@pytest.mark.parametrize(
    ("url", "mode"),
    [
        ("mailtos://ada:sw0rd@own.test:465?smtp=mail.own.test", "ssl"),
        ("mailtos://ada:sw0rd@own.test?port=465", "ssl"),
        ("mailto://ada:sw0rd@own.test:465", "ssl"),
        ("mailtos://ada:sw0rd@own.test:465?mode=starttls", "starttls"),
        ("mailtos://ada:sw0rd@own.test", "starttls"),
    ],
)
def test_mail_on_port_465_begins_with_tls(url, mode):
    assert service_of(url).secure_mode == mode


@pytest.mark.parametrize("password", CLEAR + UNCLEAR)
def test_a_proxy_takes_any_password(password):
    escaped = with_escaped_proxy_login(f"http://ada@other.test:{password}@own.test:3128/")
    url = URL(escaped)
    assert (url.host, url.port, url.user, url.password) == ("own.test", 3128, "ada@other.test", password)
    assert with_escaped_proxy_login(escaped) == escaped
