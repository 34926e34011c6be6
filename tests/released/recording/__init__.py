"""Writes a release's folder in tests/testdata/released, with the release's own code. Run it as root:

    .venv/bin/python -m tests.released.recording VERSION

The folder must already have the inputs, `many.yaml` and the Compose project `notes`.
"""
