"""The DNS operations that the ACME client's process runs for the leader.

This module is imported at the first call whose name starts with "dns.". The arguments, with a provider's
credentials, arrive on the process's standard input. Error messages end up in Events that tenants read, so the
credentials are removed from them.
"""

import contextlib
import io
import logging
from collections.abc import Mapping, Sequence
from http import HTTPStatus
from typing import Any, Final
from urllib.parse import quote, quote_plus

import requests

from orchestra.features.ingress.control.certificates.dns01.contract import DnsError, Provider, Refused
from orchestra.features.ingress.control.certificates.dns01.nameservers import NameServers
from orchestra.features.ingress.model.dns01.dns_providers import RFC2136, ROUTE53

_MESSAGE_CHARS_MAX: Final = 400
# The options that are no credentials, and that make a message useful.
_PUBLIC_OPTIONS: Final = ("server", "tsig-key", "tsig-algorithm")
# Shorter values, such as "true", cannot be secret, and would be found inside of ordinary words.
_SECRET_CHARS_MIN: Final = 5


def _error_text(error: BaseException) -> str:
    """Describes a library's exception. The texts of `requests` are not used: they quote URLs and headers."""
    # Some providers replace every HTTP error with a guess, such as "Domain not found" for a wrong token.
    if isinstance(error.__context__, requests.HTTPError):
        error = error.__context__
    if isinstance(error, requests.HTTPError) and error.response is not None:
        status = error.response.status_code
        is_denied = status in (HTTPStatus.BAD_REQUEST, HTTPStatus.UNAUTHORIZED, HTTPStatus.FORBIDDEN)
        advice = ": check the credentials and their permissions" if is_denied else ""
        return f"its API answers {status} {error.response.reason}{advice}"
    if isinstance(error, requests.RequestException):
        cause: BaseException = error
        while (inner := cause.__cause__ or cause.__context__) is not None:
            cause = inner
        return (
            f"the request to its API has failed: {getattr(cause, 'strerror', None) or type(error).__name__}"
        )
    if isinstance(error, LookupError | TypeError | AttributeError):
        return f"an option is missing, or its API's answer is unexpected ({type(error).__name__}: {error})"
    return str(error) or type(error).__name__


def _redact(text: str, options: Mapping[str, str]) -> str:
    """Returns a message as one short line, without the values of the provider's options."""
    words = [word for key, value in options.items() if key not in _PUBLIC_OPTIONS for word in value.split()]
    for word in sorted(words, key=len, reverse=True):
        if len(word) >= _SECRET_CHARS_MIN:
            for spelling in (word, quote(word), quote_plus(word), repr(word)[1:-1]):
                text = text.replace(spelling, "[redacted]")
    return "".join(each if each.isprintable() else " " for each in text[:_MESSAGE_CHARS_MAX])


def _open_provider(provider: str, zone: str, options: Mapping[str, str]) -> Provider:
    if provider == RFC2136:
        from orchestra.features.ingress.control.certificates.dns01.rfc2136 import Rfc2136Provider

        return Rfc2136Provider(zone, options)
    if provider == ROUTE53:
        from orchestra.features.ingress.control.certificates.dns01.route53 import Route53Provider

        return Route53Provider(zone, options)
    from orchestra.features.ingress.control.certificates.dns01.lexicon_providers import LexiconProvider

    return LexiconProvider(provider, zone, options)


class ZoneCalls:
    """The operations on one zone. The arguments are the fields of a `dns_zones.DnsZone`."""

    def __init__(
        self, name: str, provider: str, nameservers: Sequence[str], options: Mapping[str, str]
    ) -> None:
        self._zone = name
        self._provider_name = provider
        self._options = options
        self._servers = NameServers(name, nameservers, options["server"] if provider == RFC2136 else "")

    def _provider(self) -> Provider:
        """Signs in. A provider is not reused, because some cache the records, which other orders change."""
        try:
            return _open_provider(self._provider_name, self._zone, self._options)
        except Exception as error:  # noqa: BLE001 - the library's providers raise any kind of exception
            raise Refused(_error_text(error)) from None

    def locate(self, host: str) -> str:
        """Returns the name that must get the TXT record for a host."""
        return self._servers.record_name(host)

    def add(self, name: str, value: str) -> None:
        """Adds a TXT record, unless it exists."""
        self._provider().add(name, value)

    def check(self, name: str, value: str) -> list[str] | None:
        """Returns the name servers that do not show a TXT record yet, or None if none can be asked."""
        return self._servers.servers_lacking(name, value)

    def remove(self, name: str, value: str) -> None:
        """Removes a TXT record, if it exists."""
        self._provider().remove(name, value)


def run_call(method: str, arguments: dict[str, Any]) -> dict[str, Any]:
    """Calls a method of `ZoneCalls` for `arguments["zone"]`. Returns the JSON object of its result or error.

    In an error, `is_over` means that the zone has certainly not been changed.
    """
    zone = arguments.pop("zone")
    # Some providers print or log their requests. Standard output carries the answers to the leader, and
    # standard error is the master's log.
    logging.disable()
    try:
        with contextlib.redirect_stdout(io.StringIO()), contextlib.redirect_stderr(io.StringIO()):
            return {"result": getattr(ZoneCalls(**zone), method)(**arguments)}
    except Exception as error:  # noqa: BLE001 - the library's providers raise any kind of exception
        text = str(error) if isinstance(error, DnsError) else _error_text(error)
        return {"message": _redact(text, zone["options"]), "is_over": isinstance(error, Refused)}
