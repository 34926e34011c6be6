"""A program that checks our use of the library dns-lexicon. `test_dns_providers.py` runs it.

pytest's process must not import that library: it registers modules that warn about every access to an
attribute, and Hypothesis inspects all modules, which would abort the whole run.
"""

import argparse
from unittest import mock

from lexicon.config import ConfigResolver

from orchestra.features.ingress.control.certificates.dns01.lexicon_providers import load_provider_module
from orchestra.features.ingress.model.dns01 import dns_providers


def check_the_library_has_every_provider_and_option_of_our_table():
    for name in set(dns_providers.PROVIDERS) - {dns_providers.RFC2136, dns_providers.ROUTE53}:
        parser = argparse.ArgumentParser()
        load_provider_module(name).Provider.configure_parser(parser)
        declared = {each.replace("_", "-") for each in vars(parser.parse_args([]))}
        listed = set(dns_providers.options_of(name))
        assert set(dns_providers.REQUIRED_OPTIONS.get(name, ())) <= listed <= declared, name


def check_no_provider_downloads_the_public_suffix_list():
    config = ConfigResolver().with_dict({"domain": "lab.example.co.uk"})
    with mock.patch("requests.Session.send", side_effect=SystemExit("a request is sent")):
        assert load_provider_module("godaddy").Provider(config).get_root_domain_name() == "example.co.uk"


if __name__ == "__main__":
    check_the_library_has_every_provider_and_option_of_our_table()
    check_no_provider_downloads_the_public_suffix_list()
