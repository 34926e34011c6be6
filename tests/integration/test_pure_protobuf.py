"""32-bit and musl systems have only protobuf's pure-Python implementation, which differs in details."""

import os
import subprocess
import sys

from scripts.installer.programs import ROOT

TESTS = (
    "tests/unit/objects/test_codec_errors.py",
    "tests/unit/objects/test_codec_forms.py::test_no_text_is_taken_for_the_place_of_a_part",
    "tests/unit/objects/test_ownership.py",
)


def test_objects_are_decoded_and_get_their_managers():
    environment = {**os.environ, "PROTOCOL_BUFFERS_PYTHON_IMPLEMENTATION": "python"}
    command = [sys.executable, "-P", "-m", "pytest", "-q", "-p", "no:cacheprovider", *TESTS]
    done = subprocess.run(command, cwd=ROOT, env=environment, capture_output=True, text=True, check=False)
    assert done.returncode == 0, done.stdout[-4000:] + done.stderr
