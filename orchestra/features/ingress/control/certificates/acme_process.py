"""A short-lived child process that talks to an ACME server (RFC 8555) with certbot's library.

It is a separate process because the library blocks, and its memory would otherwise stay in the leader. Each
line of input is JSON: the name of a method of `AcmeSession`, and its arguments. Each line of output has the
method's `result`, or the fields of an `acme_client.AcmeError`. Names that start with "dns." go to
`dns01/calls.py`.

The ACME server is also called the authority. In error messages such as "it refuses its own nonces", "it" is
the ACME server.
"""

import contextlib
import io
import json
import re
import signal
import sys
import time
from collections.abc import Sequence
from email.utils import parsedate_to_datetime
from http import HTTPStatus
from typing import Any, Final, cast

import requests
from acme import client, crypto_util, errors, messages
from cryptography import x509
from josepy.interfaces import JSONDeSerializable
from josepy.json_util import field
from josepy.jwa import ES256
from josepy.jwk import JWK

# The process ends if one call takes this long.
_CALL_SECONDS: Final = 600
_REQUEST_SECONDS: Final = 20
# How long one step polls for the authority to finish its work.
_POLL_SECONDS: Final = 90
_ANSWER_BYTES_MAX: Final = 256 * 1024
_MESSAGE_CHARS_MAX: Final = 400
_NONCE_TRIES: Final = 5
_TOKEN: Final = re.compile(r"[A-Za-z0-9_-]{1,256}")
# The statuses of RFC 8555, §7.1.6. A "processing" authorization exists only in drafts of that RFC.
_ACCOUNT_CLOSED: Final = ("deactivated", "revoked")
_ORDER_AUTHORIZED: Final = ("ready", "processing", "valid")
_AUTHORIZATION_OPEN: Final = ("pending", "processing")
_CHALLENGE_ANSWERED: Final = ("processing", "valid", "invalid")
_NEW_ACCOUNT_ADVICE: Final = "delete the Secret kube-system/orchestra-acme-account to get a new account"


class OrderFailed(Exception):
    """The order has ended without a certificate, or the account is closed.

    hosts: an error message for each host name that has caused the failure.
    """

    def __init__(self, message: str, hosts: dict[str, str] | None = None) -> None:
        super().__init__(message)
        self.hosts = hosts or {}


class _NewOrder(messages.NewOrder):
    # Source: RFC 9773, §5. The library lacks it.
    replaces: str = field("replaces", omitempty=True)


class _HttpSession(requests.Session):
    """Insists on TLS, follows no redirects, limits the size of responses, and remembers the last one."""

    last_response = requests.Response()

    def send(self, request: requests.PreparedRequest, **options: Any) -> requests.Response:
        if not str(request.url).startswith("https://"):
            raise errors.ClientError(f"it names a URL without TLS: {request.url}")
        self.last_response = requests.Response()
        request.register_hook("response", _limit_body)  # type: ignore[no-untyped-call, unused-ignore]
        self.last_response = super().send(request, **options | {"allow_redirects": False})
        return self.last_response


def _limit_body(response: requests.Response, **_: object) -> None:
    # A response can be read only once, so another one reads and decompresses the body.
    reader = requests.Response()
    reader.raw = response.raw
    body = bytearray()
    for part in reader.iter_content(16384):
        body += part
        if len(body) > _ANSWER_BYTES_MAX:
            raise errors.ClientError(f"its answer has more than {_ANSWER_BYTES_MAX // 1024} KiB")
    response.raw = io.BytesIO(body)


class _Network(client.ClientNetwork):
    """The library's HTTP client. It retries a refused nonce, and reads the last response's headers."""

    session: _HttpSession

    def __init__(self) -> None:
        super().__init__(alg=ES256, user_agent="orchestra", timeout=_REQUEST_SECONDS)
        self.session = _HttpSession()

    def post(self, *args: Any, **kwargs: Any) -> requests.Response:
        for _ in range(_NONCE_TRIES):
            try:
                return super().post(*args, **kwargs)
            except messages.Error as error:
                if error.code != "badNonce":
                    raise
        raise errors.ClientError("it refuses its own nonces")

    def date(self) -> int:
        """Returns the authority's Unix time at its last response."""
        return _unix_time(self.session.last_response.headers.get("Date", "")) or int(time.time())

    def retry_after(self) -> int:
        """Returns the seconds that the last response's Retry-After asks for, or 0."""
        text = self.session.last_response.headers.get("Retry-After", "").strip()
        return int(text) if re.fullmatch("[0-9]{1,18}", text) else max(_unix_time(text) - self.date(), 0)


def _unix_time(text: str) -> int:
    try:
        return int(parsedate_to_datetime(text).timestamp())
    except (ValueError, OverflowError):
        return 0


def _error_text(error: BaseException | None) -> str:
    """Returns an error as one line: the authority's own message, or else the innermost cause."""
    if isinstance(error, messages.Error):
        text = str(error.detail or error.description or error.typ)
    else:
        while error is not None:
            cause = error.__cause__ or error.__context__
            if cause is None:
                break
            error = cause
        text = str(getattr(error, "strerror", None) or error or "it gives no reason")
    return "".join(each if each.isprintable() else " " for each in text[:_MESSAGE_CHARS_MAX])


def _with_any_status(resource: dict[str, Any]) -> dict[str, Any]:
    """Registers the statuses in an order or an authorization, so that the library can parse it.

    The library's parser accepts only the statuses in a global registry, which lacks even RFC 8555's
    "expired". The constructor `messages.Status(name)` adds a status to that registry.
    """
    resource.setdefault("status", "unknown")
    for each in (resource, *resource.get("challenges", ())):
        if "status" in each:
            each["status"] = messages.Status(f"{each['status']!s:.40}").name
    return resource


def _order_failure(order: messages.Order) -> OrderFailed:
    """The failure of an order that is invalid, or has a status that RFC 8555 does not know."""
    return OrderFailed(_error_text(order.error) if order.error else f"its status is {order.status.name!r}")


def _host_of(authorization: messages.Authorization) -> str:
    """Returns the host of an authorization. That of a wildcard has the identifier without the "*."."""
    return f"*.{authorization.identifier.value}" if authorization.wildcard else authorization.identifier.value


def _authorization_failure(authorization: messages.Authorization) -> OrderFailed:
    """Returns the error for an authorization that is neither valid nor invalid, but "expired", for example.

    The error's `hosts` is empty, because the host has not failed a validation. If it were listed, the leader
    would back off before ordering a certificate for it again.
    """
    host = _host_of(authorization)
    return OrderFailed(f"the authorization of {host:.253} has the status {authorization.status.name!r}")


class AcmeSession:
    """The steps of one ACME order, as methods in the sequence in which they are called.

    To resume an order that another process has created, skip `order` and pass its URL to `challenges`.
    """

    def __init__(self) -> None:
        self.net = _Network()
        self._order_url = ""
        # By host: the URLs of the order's authorizations that are not valid yet, and the open challenges.
        self._authorizations: dict[str, str] = {}
        self._unanswered: dict[str, messages.ChallengeBody] = {}

    def open(self, directory: str, ca_file: str) -> int:
        """Reads the ACME directory at the URL `directory`, and returns the authority's Unix time."""
        self.net.verify_ssl = ca_file or True  # type: ignore[assignment]
        self._client = client.ClientV2(client.ClientV2.get_directory(directory, self.net), self.net)
        return self.net.date()

    def sign_in(self, key: str, email: str, binding_id: str, binding_key: str) -> None:
        """Finds the account of a key, or creates it and thereby accepts the authority's terms of service.

        key: the account's private key.
        binding_id, binding_key: the external account binding (RFC 8555, §7.3.4), or "".
        """
        self.net.key = account_key = JWK.load(key.encode())
        binding = None
        if binding_id:
            public = account_key.public_key()
            directory = self._client.directory
            binding = messages.ExternalAccountBinding.from_data(public, binding_id, binding_key, directory)
        registration = messages.NewRegistration.from_data(
            email=email or None, terms_of_service_agreed=True, external_account_binding=binding
        )
        try:
            answer = self._post(self._client.directory["newAccount"], registration)
        except messages.Error as error:
            if error.code == "unauthorized" and any(each in _error_text(error) for each in _ACCOUNT_CLOSED):
                raise OrderFailed(f"{_error_text(error)}: {_NEW_ACCOUNT_ADVICE}") from None
            raise
        found = messages.Registration.from_json(answer.json())
        url = answer.headers["Location"]
        status = answer.json().get("status")
        if status in _ACCOUNT_CLOSED:
            raise OrderFailed(f"the account is {status}: {_NEW_ACCOUNT_ADVICE}")
        self.net.account = messages.RegistrationResource(body=found, uri=url)
        # Status 200 means that the account existed, so update its email address if that differs. With Let's
        # Encrypt it always differs, because that authority stores no email addresses.
        if answer.status_code == HTTPStatus.OK and email and found.emails != (email,):
            self._post(url, messages.UpdateRegistration(contact=registration.contact))

    def _post(self, url: str, body: JSONDeSerializable | None = None) -> requests.Response:
        return self.net.post(url, body, new_nonce_url=self._client.directory["newNonce"])

    def order(self, hosts: list[str], replaces: str) -> str:
        """Creates an order, and returns its URL.

        `replaces` is the ID (RFC 9773, §4.1) of the certificate to renew, or "".
        """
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
                    if self._is_temporary_failure():
                        raise
            return self._post(url, _NewOrder(identifiers=names)).headers["Location"]
        except messages.Error as error:
            host_errors = {
                it.identifier.value: _error_text(it) for it in error.subproblems or () if it.identifier
            }
            if error.code == "rejectedIdentifier" and not host_errors:
                host_errors = {host: _error_text(error) for host in hosts if f'"{host}"' in str(error.detail)}
            raise OrderFailed(
                _error_text(error), {} if self._is_temporary_failure() else host_errors
            ) from None

    def _is_temporary_failure(self) -> bool:
        """Whether the last request failed for a temporary reason: no response, 429, or a server error."""
        status = self.net.session.last_response.status_code or 500
        return status == 429 or status >= 500

    def _fetch(self, url: str) -> dict[str, Any]:
        """Reads the order or one of its authorizations. The authority may have deleted an expired one."""
        try:
            return _with_any_status(self._post(url).json())
        except messages.Error as error:
            if self._is_temporary_failure():
                raise
            raise OrderFailed(f"the order is gone: {_error_text(error)}") from None

    def _order(self) -> messages.Order:
        return cast(messages.Order, messages.Order.from_json(self._fetch(self._order_url)))

    def _authorization(self, url: str) -> messages.Authorization:
        return cast(messages.Authorization, messages.Authorization.from_json(self._fetch(url)))

    def challenges(
        self, url: str, hosts: list[str], dns_hosts: Sequence[str] = (), denied_hosts: Sequence[str] = ()
    ) -> list[tuple[str, str, str]]:
        """Returns (host, token, answer) for each challenge that the order still needs.

        `dns_hosts` use DNS-01, whose answer is the value of a TXT record. The other hosts use HTTP-01.
        For `denied_hosts`, an authorization from an earlier DNS-01 challenge is not accepted.
        """
        self._order_url = url
        self._authorizations = {}
        self._unanswered = {}
        order = self._order()
        if order.status.name in ("pending", "ready") and denied_hosts:
            self._refuse_dns_authorizations((order.authorizations or [])[: len(hosts)], denied_hosts)
        if order.status.name in _ORDER_AUTHORIZED:
            # Its authorizations no longer matter, even if they have expired since.
            return []
        if order.status.name not in ("pending", "invalid"):
            raise _order_failure(order)
        assert self.net.key is not None
        answers = []
        # An order needs at most one authorization for each host, so any further ones are ignored.
        for each in (order.authorizations or [])[: len(hosts)]:
            found = self._authorization(each)
            host = _host_of(found)
            if found.status.name == "invalid":
                self._authorizations[host] = each
            elif found.status.name in _AUTHORIZATION_OPEN:
                if order.status.name == "invalid":
                    # The order has failed already. Only its invalid authorizations matter, for their errors.
                    continue
                offered = self._challenge(found, hosts, "dns-01" if host in dns_hosts else "http-01")
                self._authorizations[host] = each
                if offered.status.name not in _CHALLENGE_ANSWERED:
                    self._unanswered[host] = offered
                token = offered.chall.encode("token")
                answer = offered.chall.validation(self.net.key)
                answers.append((host, token, answer))
            elif found.status.name != "valid":
                raise _authorization_failure(found)
        return answers

    def _refuse_dns_authorizations(self, urls: Sequence[str], denied_hosts: Sequence[str]) -> None:
        """Deactivates the authorizations that DNS-01 has earned for these hosts, and then fails the order.

        The authority reuses an account's authorizations for weeks, and all namespaces share one account.
        """
        reused = []
        for url in urls:
            found = self._authorization(url)
            passed = {each.chall.typ for each in found.challenges or () if each.status.name == "valid"}
            if found.status.name == "valid" and "dns-01" in passed and _host_of(found) in denied_hosts:
                self._post(url, messages.UpdateAuthorization(status=messages.STATUS_DEACTIVATED))
                reused.append(_host_of(found))
        if reused:
            raise OrderFailed(f"{reused[0]} has to be validated again, with HTTP-01")

    @staticmethod
    def _challenge(
        authorization: messages.Authorization, hosts: list[str], type: str
    ) -> messages.ChallengeBody:
        if _host_of(authorization) in hosts:
            for offered in authorization.challenges or ():
                if offered.chall.typ == type and _TOKEN.fullmatch(offered.chall.encode("token")):
                    return offered
        raise OrderFailed(f"the authority offers no usable challenge of the type {type}")

    def _pause(self, deadline: float, poll_count: int) -> None:
        """Sleeps before the next poll, with exponential back-off. Raises: TimeoutError at the deadline."""
        seconds = self.net.retry_after() or min(0.1 * 2**poll_count, 3)
        if time.monotonic() + seconds > deadline:
            raise TimeoutError("it is still working on the order")
        time.sleep(seconds)

    def validate(self, later: Sequence[str] = ()) -> None:
        """Tells the authority to validate the challenges, except those of the hosts `later`, and waits."""
        assert self.net.key is not None
        urls = {host: url for host, url in self._authorizations.items() if host not in later}
        for host in urls:
            if (offered := self._unanswered.pop(host, None)) is not None:
                self._post(offered.uri, offered.chall.response(self.net.key))
        deadline = time.monotonic() + _POLL_SECONDS
        failed: dict[str, str] = {}
        inconclusive = None
        for host, url in urls.items():
            poll_count = 0
            found = self._authorization(url)
            while found.status.name in _AUTHORIZATION_OPEN:
                poll_count += 1
                self._pause(deadline, poll_count)
                found = self._authorization(url)
            if found.status.name == "invalid":
                error = next((each.error for each in found.challenges or () if each.error), None)
                failed[host] = _error_text(error) if error else "its authorization is invalid"
            elif found.status.name != "valid":
                inconclusive = found
        if failed:
            raise OrderFailed("the validation has failed", failed)
        if inconclusive is not None:
            raise _authorization_failure(inconclusive)

    def finish(self, key: str, hosts: list[str]) -> str:
        """Finalizes the order, unless that was already done, and returns the certificate chain as PEM.

        `key` is the new certificate's private key as PEM, not the account's.
        """
        request = x509.load_pem_x509_csr(crypto_util.make_csr(key.encode(), hosts))
        deadline = time.monotonic() + _POLL_SECONDS
        poll_count = 0
        is_finalized = False
        order = self._order()
        while order.status.name != "valid":
            if order.status.name not in ("pending", *_ORDER_AUTHORIZED):
                raise _order_failure(order)
            if order.status.name == "ready" and not is_finalized:
                is_finalized = True
                self._post(order.finalize, messages.CertificateRequest(csr=request))
            else:
                poll_count += 1
                self._pause(deadline, poll_count)
            order = self._order()
        return self._post(order.certificate or "").text

    def _renewal_url(self) -> str:
        with contextlib.suppress(KeyError):
            return str(self._client.directory["renewalInfo"]).rstrip("/")
        return ""

    def window(self, id: str) -> tuple[tuple[int, int] | None, int]:
        """Returns a certificate's suggested renewal window (RFC 9773), and in how many seconds to ask again.

        `id` is the certificate's ID (§4.1). The window is (start, end) in Unix time, or None if the authority
        suggests none.
        """
        if not self._renewal_url():
            return None, 0
        answer = self.net.get(f"{self._renewal_url()}/{id}").json()
        window = messages.RenewalInfo.from_json(answer).suggested_window
        start = int(window.start.timestamp())
        end = int(window.end.timestamp())
        return (start, end) if start < end else None, self.net.retry_after()


def _run_call(session: AcmeSession, method: str, arguments: dict[str, Any]) -> dict[str, Any]:
    """Calls one method of the session, and returns the JSON object with its result or its error."""
    if method.startswith("dns."):
        from orchestra.features.ingress.control.certificates.dns01.calls import run_call

        return run_call(method.removeprefix("dns."), arguments)
    try:
        return {"result": getattr(session, method)(**arguments)}
    except Exception as error:  # noqa: BLE001 - a wrong answer makes the library raise almost anything
        status = session.net.session.last_response.status_code or 0
        is_over = isinstance(error, OrderFailed)
        message = str(error) if is_over else _error_text(error)
        if status >= 300 and not isinstance(error, OrderFailed | messages.Error):
            message = f"it answers with the status {status}"
        elif status and not isinstance(error, OrderFailed | errors.Error | OSError):
            message = f"its answer cannot be understood: {message}"
        return {
            "message": message,
            "status": status,
            "retry_after": session.net.retry_after(),
            "is_over": is_over,
            "hosts": error.hosts if isinstance(error, OrderFailed) else {},
        }


def main() -> None:
    """Serves calls until the input ends. The alarm ends the process even if the leader dies during a call."""
    session = AcmeSession()
    for line in sys.stdin:
        signal.alarm(_CALL_SECONDS)
        print(json.dumps(_run_call(session, *json.loads(line))), flush=True)
        signal.alarm(0)


if __name__ == "__main__":
    main()
