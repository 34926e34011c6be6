"""The parts of `./scripts/install`, whose entry point is `scripts/install.py`. They import only the standard library."""
