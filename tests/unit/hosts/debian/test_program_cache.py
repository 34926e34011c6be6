"""A computer that is offline finds the HAProxy that an earlier release of Orchestra has cached."""

from orchestra.features.ingress.hosts.debian import HAPROXY
from orchestra.hosts.debian.archive import DebianArchive
from orchestra.hosts.debian.programs import _cache_path
from orchestra.images.workspace import BuildWorkspace


def test_haproxy_stays_in_the_folder_of_earlier_releases(tmp_path):
    path = _cache_path(HAPROXY, "aarch64", BuildWorkspace(tmp_path, tmp_path, print), DebianArchive())
    assert path.relative_to(tmp_path).match("haproxies/*/haproxy.tar.gz")
