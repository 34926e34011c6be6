"""The manual gives the status of each of ingress-nginx's annotations and settings, and the status is true."""

import re
from collections import Counter

import pytest
import yaml

from orchestra.features.ingress.model.annotations.parsing import (
    GROUPS,
    parse_ingress_settings,
    parse_proxy_options,
)
from scripts.installer.programs import ROOT
from tests.unit.features.ingress.control.ingresses.translating import Objects, global_settings
from tests.unit.features.ingress.control.leader import ingress

DOCUMENTED = yaml.safe_load((ROOT / "tests/testdata/ingress_nginx_names.yaml").read_text())
RESTRICTIONS = """
    allowlist-source-range whitelist-source-range denylist-source-range auth-type auth-url auth-signin
    auth-tls-secret auth-tls-verify-client configuration-snippet server-snippet stream-snippet
    enable-modsecurity enable-owasp-core-rules modsecurity-snippet limit-rps limit-rpm limit-connections
    proxy-ssl-verify
"""


def statuses(page):
    """The status of each name in the page's tables for ingress-nginx."""
    text = (ROOT / "docs/reference" / page).read_text().partition("\n## Traefik")[0]
    rows = re.findall(r"^\| (`.*?) \| ([a-z ]+) \|", text, re.MULTILINE)
    return {name: status for names, status in rows for name in re.findall("`(.*?)`", names)}


def settings_with(name, value):
    return parse_ingress_settings(ingress("i", "a.org/ web", **{name: value}), Objects())


@pytest.mark.parametrize("part", ["annotations", "settings"])
def test_the_manual_has_each_documented_name_once(part):
    assert set(DOCUMENTED[part].split()) - statuses(f"ingress-{part}.md").keys() == set()
    declared = Counter(name for group in GROUPS.values() for name in getattr(group, part.upper()))
    assert [name for name, count in declared.items() if count > 1] == []


def test_an_unsupported_annotation_has_the_status_of_the_manual():
    for name, status in statuses("ingress-annotations.md").items():
        if status != "supported":
            settings = settings_with(name, "gzip on;" if "snippet" in name else "true")
            assert (bool(settings.refusals), bool(settings.warnings)) == (
                status == "refused",
                status == "ignored",
            ), name


def test_an_unsupported_setting_has_the_status_of_the_manual():
    for name, status in statuses("ingress-settings.md").items():
        if status != "supported":
            _, warnings = parse_proxy_options({name: "true"})
            settings = parse_ingress_settings(
                ingress("i", "a.org/ web"), Objects(global_settings(**{name: "true"}))
            )
            assert (bool(settings.refusals), bool(warnings)) == (
                status == "refused",
                status != "no effect",
            ), name


@pytest.mark.parametrize("name", RESTRICTIONS.split())
def test_a_restriction_with_an_invalid_value_refuses_the_ingress(name):
    assert settings_with(name, "not {valid").refusals
