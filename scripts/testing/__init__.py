"""The programs behind `./scripts/test --changed`, `--record` and `--all`. CONTRIBUTING.md describes them."""
