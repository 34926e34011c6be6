"""A short-lived process that talks to an ACME authority (RFC 8555) with certbot's library.

The library blocks, and a master would keep its memory. Each line of input names a method of `Session` and its
arguments, as JSON. Each line of output has its `result`, or the fields of an `AcmeError`.
"""

import contextlib
import json
import re
import signal
import sys
import time
from email.utils import parsedate_to_datetime
from typing import Any, Final, cast

import requests
from acme import challenges, client, crypto_util, errors, messages
from josepy.interfaces import JSONDeSerializable
from josepy.json_util import field
from josepy.jwa import ES256
from josepy.jwk import JWK

_LIFE_SECONDS: Final = 600
_REQUEST_SECONDS: Final = 20
_POLL_SECONDS: Final = 90
_ANSWER_BYTES_MAX: Final = 256 * 1024
_MESSAGE_MAX: Final = 400
_NONCE_TRIES: Final = 5
_TOKEN: Final = re.compile(r"[A-Za-z0-9_-]{1,256}")


class Failure(Exception):
    """The order has ended without a certificate. hosts: why, for each host that is to blame."""

    def __init__(self, message: str, hosts: dict[str, str] | None = None) -> None:
        super().__init__(message)
        self.hosts = hosts or {}


class _NewOrder(messages.NewOrder):
    # Source: RFC 9773, §5. The library lacks it.
    replaces: str = field("replaces", omitempty=True)


class _Network(client.ClientNetwork):
    """Bounds the answers, and keeps the last one for its headers."""

    last = requests.Response()

    def _send_request(self, method: str, url: str, *args: Any, **kwargs: Any) -> requests.Response:
        if not url.startswith("https://"):
            raise errors.ClientError(f"it names a URL without TLS: {url}")
        self.last = requests.Response()
        hooks = {"response": self._read}
        return super()._send_request(method, url, *args, **kwargs, allow_redirects=False, hooks=hooks)

    def _read(self, response: requests.Response, **_: object) -> None:
        body = bytearray()
        for part in response.iter_content(16384):
            body += part
            if len(body) > _ANSWER_BYTES_MAX:
                raise errors.ClientError(f"its answer has more than {_ANSWER_BYTES_MAX // 1024} KiB")
        response._content, self.last = bytes(body), response

    def post(self, *args: Any, **kwargs: Any) -> requests.Response:
        for _ in range(_NONCE_TRIES):
            try:
                return super().post(*args, **kwargs)
            except messages.Error as error:
                if error.code != "badNonce":
                    raise
        raise errors.ClientError("it refuses its own nonces")

    def date(self) -> int:
        """The authority's Unix time at its last answer."""
        return _unix_time(self.last.headers.get("Date", "")) or int(time.time())

    def retry_after(self) -> int:
        """The seconds that the last answer asks us to wait, or 0."""
        text = self.last.headers.get("Retry-After", "").strip()
        return int(text) if re.fullmatch("[0-9]{1,18}", text) else max(_unix_time(text) - self.date(), 0)


def _unix_time(text: str) -> int:
    try:
        return int(parsedate_to_datetime(text).timestamp())
    except (ValueError, OverflowError):
        return 0


def _text(error: BaseException | None) -> str:
    """An error on one line: the authority's own words, or else the innermost cause."""
    if isinstance(error, messages.Error):
        text = str(error.detail or error.description or error.typ)
    else:
        while error is not None and (cause := error.__cause__ or error.__context__) is not None:
            error = cause
        text = str(getattr(error, "strerror", None) or error or "it gives no reason")
    return "".join(each if each.isprintable() else " " for each in text[:_MESSAGE_MAX])


class Session:
    """The steps of one order. A leader that takes over repeats them with the order's URL."""

    def __init__(self) -> None:
        self.net = _Network(alg=ES256, user_agent="orchestra", timeout=_REQUEST_SECONDS)
        self._url = ""
        self._pending: list[tuple[str, messages.ChallengeBody]] = []

    def open(self, directory: str, ca_file: str) -> int:
        """Reads the directory, and returns the authority's time."""
        self.net.verify_ssl = ca_file or True  # type: ignore[assignment]
        self._client = client.ClientV2(client.ClientV2.get_directory(directory, self.net), self.net)
        return self.net.date()

    def sign_in(self, key: str, email: str, binding_id: str, binding_key: str) -> None:
        """Finds the account of a key, or makes it and thereby accepts the authority's terms."""
        self.net.key = account_key = JWK.load(key.encode())
        binding = None
        if binding_id:
            public, directory = account_key.public_key(), self._client.directory
            binding = messages.ExternalAccountBinding.from_data(public, binding_id, binding_key, directory)
        asked = messages.NewRegistration.from_data(
            email=email or None, terms_of_service_agreed=True, external_account_binding=binding
        )
        try:
            self._client.new_account(asked)
        except errors.ConflictError as known:
            found = messages.Registration.from_json(self.net.last.json())
            self.net.account = messages.RegistrationResource(body=found, uri=known.location)
            # Let's Encrypt keeps no addresses, so this is sent again with each order there.
            if email and found.emails != (email,):
                self._post(known.location, messages.UpdateRegistration(contact=asked.contact))

    def _post(self, url: str, body: JSONDeSerializable | None = None) -> requests.Response:
        return self.net.post(url, body, new_nonce_url=self._client.directory["newNonce"])

    def order(self, hosts: list[str], replaces: str) -> str:
        """Makes an order, and returns its URL."""
        names = [messages.Identifier(typ=messages.IDENTIFIER_FQDN, value=host) for host in hosts]
        url = self._client.directory["newOrder"]
        try:
            if replaces and self._renewal_url():
                try:
                    return self._post(url, _NewOrder(identifiers=names, replaces=replaces)).headers[
                        "Location"
                    ]
                except (messages.Error, errors.ConflictError):
                    # The certificate is replaced already, or is not this account's.
                    if self._is_busy():
                        raise
            return self._post(url, _NewOrder(identifiers=names)).headers["Location"]
        except messages.Error as error:
            blamed = {it.identifier.value: _text(it) for it in error.subproblems or () if it.identifier}
            if error.code == "rejectedIdentifier" and not blamed:
                blamed = {host: _text(error) for host in hosts if f'"{host}"' in str(error.detail)}
            raise Failure(_text(error), {} if self._is_busy() else blamed) from None

    def _is_busy(self) -> bool:
        status = self.net.last.status_code or 500
        return status == 429 or status >= 500

    def _order(self) -> messages.Order:
        return cast(messages.Order, messages.Order.from_json(self._post(self._url).json()))

    def _authorization(self, url: str) -> messages.Authorization:
        return cast(messages.Authorization, messages.Authorization.from_json(self._post(url).json()))

    def challenges(self, url: str, hosts: list[str]) -> list[tuple[str, str, str]]:
        """The host, the token and the answer of each challenge that the order still needs."""
        self._url, answers = url, []
        try:
            order = self._order()
        except messages.Error as error:
            if self._is_busy():
                raise
            raise Failure(f"the order is gone: {_text(error)}") from None
        assert self.net.key is not None
        for each in order.authorizations[: len(hosts)]:
            found = self._authorization(each)
            if found.status == messages.STATUS_VALID:
                continue
            host = found.identifier.value
            offered = next((it for it in found.challenges if isinstance(it.chall, challenges.HTTP01)), None)
            if host not in hosts or offered is None or not _TOKEN.fullmatch(offered.chall.encode("token")):
                raise Failure("the authority offers no usable challenge of the type http-01")
            self._pending.append((each, offered))
            if found.status == messages.STATUS_PENDING:
                answers.append((host, offered.chall.encode("token"), offered.chall.validation(self.net.key)))
        return answers

    def _pause(self, deadline: float, number: int) -> None:
        seconds = self.net.retry_after() or min(0.1 * 2**number, 3)
        if time.monotonic() + seconds > deadline:
            raise TimeoutError("it is still working on the order")
        time.sleep(seconds)

    def validate(self) -> None:
        """Has the authority try the challenges, and waits for all of its verdicts."""
        assert self.net.key is not None
        for _, offered in self._pending:
            if offered.status == messages.STATUS_PENDING:
                self._client.answer_challenge(offered, offered.chall.response(self.net.key))
        failed, deadline = {}, time.monotonic() + _POLL_SECONDS
        for url, _ in self._pending:
            number = 0
            while (found := self._authorization(url)).status == messages.STATUS_PENDING:
                self._pause(deadline, number := number + 1)
            if found.status != messages.STATUS_VALID:
                error = next((each.error for each in found.challenges if each.error), None)
                why = _text(error) if error else f"its authorization is {found.status.name}"
                failed[found.identifier.value] = why
        if failed:
            raise Failure("the validation has failed", failed)

    def finish(self, key: str, hosts: list[str]) -> str:
        """Has the certificate issued, unless it is already, and returns its chain."""
        request = crypto_util.make_csr(key.encode(), hosts)
        deadline, number, is_asked = time.monotonic() + _POLL_SECONDS, 0, False
        while (order := self._order()).status != messages.STATUS_VALID:
            if order.status == messages.STATUS_INVALID:
                raise Failure(_text(order.error))
            if order.status == messages.STATUS_READY and not is_asked:
                is_asked = True
                self._client.begin_finalization(messages.OrderResource(body=order, csr_pem=request))
            else:
                self._pause(deadline, number := number + 1)
        return self._post(order.certificate or "").text

    def _renewal_url(self) -> str:
        with contextlib.suppress(KeyError):
            return str(self._client.directory["renewalInfo"]).rstrip("/")
        return ""

    def window(self, id: str) -> tuple[tuple[int, int] | None, int]:
        """When the authority suggests to renew a certificate (RFC 9773), and after how long to ask again."""
        if not self._renewal_url():
            return None, 0
        answer = self.net.get(f"{self._renewal_url()}/{id}").json()
        window = messages.RenewalInfo.from_json(answer).suggested_window
        start, end = int(window.start.timestamp()), int(window.end.timestamp())
        return (start, end) if start < end else None, self.net.retry_after()


def _answer(session: Session, method: str, arguments: dict[str, Any]) -> dict[str, Any]:
    try:
        return {"result": getattr(session, method)(**arguments)}
    except Exception as error:  # noqa: BLE001 - a wrong answer makes the library raise almost anything
        status, is_over = session.net.last.status_code or 0, isinstance(error, Failure)
        message = str(error) if is_over else _text(error)
        if status >= 300 and not isinstance(error, Failure | messages.Error):
            message = f"it answers with the status {status}"
        elif status and not isinstance(error, Failure | errors.Error | OSError):
            message = f"its answer cannot be understood: {message}"
        return {
            "message": message,
            "status": status,
            "retry_after": session.net.retry_after(),
            "is_over": is_over,
            "hosts": error.hosts if isinstance(error, Failure) else {},
        }


def main() -> None:
    """Serves until the input ends. The alarm ends it also if its master has died during a step."""
    signal.alarm(_LIFE_SECONDS)
    session = Session()
    for line in sys.stdin:
        print(json.dumps(_answer(session, *json.loads(line))), flush=True)


if __name__ == "__main__":
    main()
