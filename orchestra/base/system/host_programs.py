"""Where a host has the programs that Orchestra runs: HAProxy, restic and wireguard-go.

Orchestra's own copy of each is behind a symbolic link in FLEET_FOLDER. One release prunes and removes what
another has installed, so these names must never change.
"""

from typing import Final

# Where `orchestra fleet` installs Orchestra on a host.
FLEET_FOLDER: Final = "/opt/orchestra"
# Distributions put HAProxy into an sbin folder, which is not in an ordinary user's PATH.
SYSTEM_FOLDERS: Final = ("/usr/local/sbin", "/usr/local/bin", "/usr/sbin", "/usr/bin", "/sbin", "/bin")
HAPROXY_LINK: Final = "haproxy"
HAPROXY_EXECUTABLE_PATH: Final = "bin/haproxy"
RESTIC_LINK: Final = "restic"
# Without the patch number, which differs between conda-forge and Debian.
RESTIC_VERSION: Final = "0.18"
WIREGUARD_LINK: Final = "wireguard"
# Debian 12 and the project itself use the first name. Some Debian and Ubuntu releases use the second.
WIREGUARD_GO_NAMES: Final = ("wireguard-go", "wireguard")
