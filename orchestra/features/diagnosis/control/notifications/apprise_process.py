"""The program that sends one message with Apprise, which blocks and takes about 50 MB.

It reads the URL and the message as a line of JSON from standard input, and prints lines with a `Failure` or
null. The last line counts, also if the process is killed while it waits for a recipient.
It exits when its standard input closes, so that no message of a dead master follows those of the next leader.
"""

import contextlib
import json
import logging
import os
import re
import smtplib
import sys
import threading
from collections.abc import Callable, Mapping, Sequence
from typing import Any, Final
from urllib.parse import urlsplit

import apprise
from apprise.exception import AppriseException
from apprise.plugins import url_to_dict
from apprise.plugins.matrix import NotifyMatrix

from orchestra.control.scheduling.formatting import abbreviated_list
from orchestra.features.diagnosis.control.notifications.failures import (
    Failure,
    describe_error,
    describe_status,
)
from orchestra.features.diagnosis.control.notifications.messages import Message, fit
from orchestra.features.diagnosis.control.notifications.recipients import Recipients
from orchestra.features.diagnosis.model.notifications import FIXED_SERVER_SCHEMES

# Apprise's other services and parameters include some that run programs or read the master's files.
_SCHEMES: Final = (
    "apprise", "apprises", "discord", "form", "forms", "gchat", "gotify", "gotifys", "hassio", "hassios",
    "json", "jsons", "mailto", "mailtos", "matrix", "matrixs", "mmost", "mmosts", "ntfy", "ntfys", "pover",
    "signal", "signals", "slack", "telegram", "tgram", "workflow", "workflows",
)  # fmt: skip
_PARAMETERS: Final = (
    "api-version", "auth", "bcc", "cc", "channel", "click", "cto", "email", "format", "from", "image", "key",
    "method", "mode", "name", "pa", "pass", "password", "port", "priority", "reply", "route", "rto", "sig",
    "silent", "smtp", "sound", "sp", "sv", "tags", "thread", "to", "token", "topic", "user", "verify",
    "xtags",
)  # fmt: skip
# Parameters with these prefixes are a request's headers, query and fields.
_PASSED_ON: Final = ("+", "-", ":")
# The services that use HTTP's Basic authentication.
_BASIC_SCHEMES: Final = ("apprise", "form", "hassio", "json", "ntfy", "signal")
_IMPLICIT_TLS_PORT: Final = "465"
_BODY_BYTES_MAX: Final = 16_000
# With Apprise's 4 s, a slow server would accept a message that counts as failed, and get it again.
_SOCKET_SECONDS: Final = 15


class _FailureListener(logging.Handler):
    """Apprise reports a failure only in its log, which it writes while it handles the exception."""

    why = ""

    def emit(self, record: logging.LogRecord) -> None:
        error = sys.exception()
        if record.levelno < logging.WARNING and not isinstance(error, smtplib.SMTPException):
            return
        if status := re.search(r"error=([1-5][0-9][0-9])\b", record.getMessage()):
            self.why = describe_status(int(status[1]))
        elif isinstance(error, smtplib.SMTPAuthenticationError):
            self.why = "the mail server refuses the user name or the password"
        elif isinstance(error, smtplib.SMTPRecipientsRefused):
            code, _ = min(error.recipients.values())
            self.why = f"the mail server refuses the recipient with the code {code}"
        elif isinstance(error, smtplib.SMTPResponseException):
            self.why = f"the mail server answers with the code {error.smtp_code}"
        elif error is not None:
            self.why = describe_error(error)


def _as_json_webhook(url: str) -> str:
    parts = urlsplit(url)
    query = "&".join(f"-{each}" for each in parts.query.split("&") if each)
    return f"{parts.scheme.replace('http', 'json')}://{parts.netloc}{parts.path}?{query}"


def _falls_back_to_other_server(url: str, settings: Mapping[str, Any]) -> bool:
    """Whether Apprise has dropped the URL's host, in favor of ntfy.sh, t2bot.io or the user's mail domain."""
    if settings["host"]:
        return False
    host = re.split("[/?#]", url.partition("://")[2])[0].rpartition("@")[2].lower()
    if settings["schema"].startswith("ntfy"):
        return host != "ntfy.sh"
    if settings["schema"].startswith("mailto"):
        return bool(host) and not settings["smtp_host"]
    return str(settings["qsd"].get("mode")) != "t2bot"


def load_service(url: str) -> apprise.NotifyBase | Failure:
    """Checks a URL, and sends nothing. An HTTP URL of no known service is a webhook that takes JSON."""
    scheme = url.partition("://")[0].lower()
    is_http = scheme in ("http", "https")
    if not is_http and scheme not in _SCHEMES:
        return Failure(f"{scheme}:// is not supported: use http, https, {', '.join(_SCHEMES)}", True)
    malformed = Failure(f"the URL does not have the form that {scheme}:// needs", is_invalid=True)
    settings = url_to_dict(url)  # type: ignore[no-untyped-call]
    if is_http and (not settings or settings["schema"] not in _SCHEMES):
        try:
            settings = url_to_dict(_as_json_webhook(url))  # type: ignore[no-untyped-call]
        except ValueError:
            return malformed
    if not settings:
        return malformed
    if any(name not in _PARAMETERS and not name.startswith(_PASSED_ON) for name in settings.get("qsd", ())):
        return Failure(f"the URL may have only these parameters: {', '.join(_PARAMETERS)}", is_invalid=True)
    if not is_http and scheme not in FIXED_SERVER_SCHEMES and _falls_back_to_other_server(url, settings):
        target = "TOPIC, or ntfys://ntfy.sh/TOPIC" if scheme.startswith("ntfy") else "TARGET"
        example = f"{scheme}://USER:PASSWORD@HOST/{target}"
        return Failure(f"the URL names no server of its service: write {example}", is_invalid=True)
    # Apprise follows all redirects or none, and would take a login page's 200 for a delivery.
    asset = apprise.AppriseAsset(
        app_id="Orchestra", app_desc="Orchestra", image_url_mask="", async_mode=False, http_redirects=False
    )
    if scheme.startswith("mailto") and str(settings["port"]) == _IMPLICIT_TLS_PORT:
        settings.setdefault("secure_mode", "ssl")
    settings = {"cto": _SOCKET_SECONDS, "rto": _SOCKET_SECONDS, **settings}
    service = apprise.Apprise.instantiate(settings, asset=asset)
    return malformed if service is None else service


def _discover_home_server(matrix: NotifyMatrix) -> None:
    """Matrix requires redirects here. These requests carry no credentials, and Apprise keeps the result."""
    matrix.redirects = True
    with contextlib.suppress(AppriseException):
        matrix.server_discovery()  # type: ignore[no-untyped-call]
    matrix.redirects = False


def _outcome(names: Sequence[str], reasons: Sequence[str]) -> Failure | None:
    """Sums up why each recipient lacks the message. The reason is "" for one that has it."""
    missed = {index: why for index, why in enumerate(reasons) if why}
    if not missed:
        return None
    why = missed[min(missed)]
    if len(missed) == len(names):
        return Failure(why)
    who = abbreviated_list([names[index] for index in missed])
    return Failure(
        f"{len(missed)} of {len(names)} recipients ({who}) missed a message: {why}", missed=list(missed)
    )


def send(
    url: str,
    message: Message | None,
    on_progress: Callable[[Failure | None], None] = lambda _: None,
    only: Sequence[int] = (),
) -> Failure | None:
    """`on_progress` gets the result that holds if no further recipient answers."""
    service = load_service(url)
    if isinstance(service, Failure):
        return service
    if message is None:
        return None
    if service.url().startswith(_BASIC_SCHEMES):  # type: ignore[no-untyped-call]
        # requests encodes a login as Latin-1. This makes it send UTF-8, as curl and browsers do.
        service.user, service.password = (
            each and each.encode().decode("latin-1") for each in (service.user, service.password)
        )
    if isinstance(service, NotifyMatrix) and service.mode == "off":
        _discover_home_server(service)
    # A service without titles gets the title, with some markup, as a part of the body.
    room = min(service.body_maxlen, _BODY_BYTES_MAX) - len(message.title.encode()) - 32
    sender = apprise.Apprise()
    sender.add(service)
    body = fit(message.paragraphs, room)
    recipients = Recipients(service)
    names = recipients.masked_names()
    wanted = only or range(len(names))
    reasons = [describe_error(TimeoutError()) if index in wanted else "" for index in range(len(names))]
    for index in recipients.select_each():
        if index in wanted:
            reasons[index] = _why_not_sent(sender, body, message)
            on_progress(_outcome(names, reasons))
    return _outcome(names, reasons)


def _why_not_sent(sender: apprise.Apprise, body: str, message: Message) -> str:
    listener = _FailureListener()
    logger = logging.getLogger("apprise")
    # A mail server's refusal is logged only at this level.
    logger.setLevel(logging.DEBUG)
    logger.addHandler(listener)
    is_sent = sender.notify(body, message.title, message.type, body_format="text")
    logger.removeHandler(listener)
    return "" if is_sent else listener.why or "the service has not accepted the message"


def _print_result(failure: Failure | None) -> None:
    sys.stdout.write(json.dumps(failure) + "\n")
    sys.stdout.flush()


def _exit_with_master() -> None:
    os.read(sys.stdin.fileno(), 1)
    os._exit(1)


def main() -> None:
    url, message, only = json.loads(sys.stdin.readline())
    threading.Thread(target=_exit_with_master, daemon=True).start()
    _print_result(send(url, Message(*message) if message else None, _print_result, only))


if __name__ == "__main__":
    main()
