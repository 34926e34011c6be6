"""Virtual machines with Debian and systemd, for `./scripts/vm` and `tests/integration/kernel`."""
