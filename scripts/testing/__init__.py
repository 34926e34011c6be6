"""The programs behind `./scripts/test`, `./scripts/check` and `./scripts/demo`."""
