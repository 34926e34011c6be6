"""Writes the records of DNS-01 challenges through the APIs of DNS providers, with the library dns-lexicon.

The library's public `Client` is bypassed, because it guesses the zone, which is known here, from a list that
it downloads and caches in the home directory. The library has no other public way to a provider's class, so a
test loads each provider from its private module.
"""

import argparse
from collections.abc import Mapping
from typing import Final

from lexicon._private.discovery import load_provider_module
from lexicon.config import ConfigResolver
from lexicon.interfaces import Provider

from orchestra.features.ingress.control.certificates.dns01.contract import DnsError, Refused
from orchestra.features.ingress.model.dns01.dns_providers import DUCKDNS

# The library defaults to Gandi's XML-RPC API, which does not manage the zones of Gandi's LiveDNS.
_DEFAULTS: Final = {"gandi": {"api_protocol": "rest"}}


class LexiconProvider:
    """A `contract.Provider`. Creating it signs in to the provider's API.

    The records have the library's default TTL of an hour, because several providers refuse shorter ones.
    """

    def __init__(self, provider: str, zone: str, options: Mapping[str, str]) -> None:
        provider_class = load_provider_module(provider).Provider
        # A provider declares its options and their defaults as the flags of the library's command line.
        parser = argparse.ArgumentParser()
        provider_class.configure_parser(parser)
        settings = vars(parser.parse_args([])) | _DEFAULTS.get(provider, {})
        for key, value in options.items():
            name = key.replace("-", "_")
            settings[name] = value.lower() == "true" if isinstance(settings.get(name), bool) else value
        config = ConfigResolver()  # type: ignore[no-untyped-call, unused-ignore]
        config.with_dict({"provider_name": provider, "domain": zone, provider: settings})
        self._name = provider
        self._provider: Provider = provider_class(config)
        self._provider.authenticate()

    def add(self, name: str, value: str) -> None:
        """Adds a TXT record."""
        try:
            result = self._provider.create_record("TXT", name, value)
        except Exception as error:
            # "KO" is DuckDNS's only error message.
            if self._name == DUCKDNS and str(error).startswith("KO"):
                raise Refused("its API refuses the token, or the token's account lacks this name") from None
            raise
        # Some providers return the record's ID or None after a success.
        if result is False:
            raise DnsError("its API reports that the record was not created")

    def remove(self, name: str, value: str) -> None:
        """Removes a TXT record."""
        # Without an ID, the library looks up DuckDNS's one record with the local resolver, whose answer may
        # be outdated. That record's ID is its type.
        self._provider.delete_record("TXT" if self._name == DUCKDNS else None, "TXT", name, value)
