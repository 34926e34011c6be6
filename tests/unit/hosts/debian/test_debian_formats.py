"""Debian's signatures, versions and lists of packages, and what makes an HAProxy fit."""

import random
from itertools import pairwise

import pytest

from orchestra.base.errors import OrchestraError
from orchestra.features.ingress.model.haproxy_program import why_unusable
from orchestra.hosts.debian.packages import version_order, with_libraries
from orchestra.hosts.debian.signatures import DEBIAN_KEYS, signed_text
from tests.unit.hosts.debian.signing import clear_signed, key

TEXT = "Codename: trixie\nSHA256:\n abc 1 main/Packages.xz"


@pytest.mark.parametrize("new_format", [False, True])
def test_only_the_text_that_a_known_key_has_signed_is_read(new_format):
    document, keys = clear_signed(TEXT, new_format=new_format), [*DEBIAN_KEYS, key().public_key()]
    assert signed_text(document, keys) == TEXT
    assert signed_text(document + b"Codename: other\n", keys) == TEXT
    assert signed_text(document, DEBIAN_KEYS) is None
    assert signed_text(document.replace(b"abc", b"abd"), keys) is None
    assert signed_text(b"Codename: other\n\n" + document, keys) is None
    assert signed_text(TEXT.encode(), keys) is None


def test_a_damaged_document_never_gives_another_text():
    rng, document, keys = random.Random(1), clear_signed(TEXT), [key().public_key()]
    for _ in range(1000):
        at = rng.randrange(len(document))
        damaged = document[:at] + bytes(rng.choices(b"A/\n=- \xff", k=rng.randrange(3))) + document[at + 1 :]
        assert signed_text(damaged, keys) in (None, TEXT)


def test_versions_sort_as_dpkg_sorts_them():
    ordered = ["1.0~rc1", "1.0", "1.0-1~deb13u3", "1.0-1", "1.0-1+b2", "1.0-1+deb13u9", "1.0-1+deb13u10"]
    ordered += ["1.0a", "1.0+x", "1.0.1", "1.10", "1:0.1"]
    assert all(earlier < later for earlier, later in pairwise(map(version_order, ordered)))


def listed(name, version="1", section="libs", depends=""):
    return (
        f"Package: {name}\nVersion: {version}\nDepends: {depends}\nSection: {section}\n"
        f"Filename: {name}.deb\nSize: 1\nSHA256: 0\n\n"
    ).encode()


def test_a_package_comes_with_the_newest_of_its_libraries():
    main = listed("haproxy", "3-2", "net", "libc6 (>= 2), libstdc++6:any | other, adduser, virtual")
    main += listed("libc6", "2", depends="libstdc++6") + listed("libstdc++6", depends="libc6")
    main += listed("adduser", section="admin", depends="libpam") + listed("libpam") + listed("other")
    fixes = listed("haproxy", "3-1", "net") + listed("libc6", "2+u1") + b"Description: Package: libc6\n"
    found = with_libraries(["haproxy"], {"main": main, "fixes": fixes})
    assert [each.url for each in found] == ["main/haproxy.deb", "fixes/libc6.deb", "main/libstdc++6.deb"]
    with pytest.raises(OrchestraError, match="no package nginx"):
        with_libraries(["nginx"], {"main": main})


@pytest.mark.parametrize(
    ("report", "why"),
    [
        ("HAProxy version 2.4.0\nFeature list : -PCRE +PCRE2 +OPENSSL", ""),
        ("HAProxy version 3.10-dev1\nFeature list : +STATIC_PCRE2 +OPENSSL -OPENSSL_AWSLC", ""),
        ("HA-Proxy version 2.2.9\n+PCRE +OPENSSL", "has version 2.2, and routes need 2.4 or newer"),
        ("HAProxy version 3.0.1\nFeature list : -OPENSSL -PCRE2", "is built without OpenSSL and PCRE"),
        ("", "does not run"),
    ],
)
def test_what_an_haproxy_lacks(report, why):
    assert why_unusable(report) == why
