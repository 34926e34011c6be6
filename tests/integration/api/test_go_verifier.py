"""A caBundle vouches for the same servers as it does in Go's TLS client, in Kubernetes' version of Go.

Webhooks, conversion webhooks and aggregated APIs share this check. test_outbound.py has it on a connection.
"""

import base64
import json
import re
import subprocess
from collections import Counter

import pytest

from orchestra.base.go_x509.constraints import Untrusted
from orchestra.base.go_x509.pem import bundle_problem, read_bundle
from orchestra.security.pki.server_verification import verify_server
from tests.generated_chains import NOW, Case, Generator, pem
from tests.integration.installed_tools import program

NO_ROOTS = "unable to load root certificates"


def go_verdicts(cases: list[Case]) -> list[str]:
    lines = []
    for case in cases:
        fields = case._asdict() | {"now": int(NOW.timestamp())}
        lines.append(json.dumps(fields, default=lambda data: base64.b64encode(data).decode()))
    done = subprocess.run(
        [program("go-verifier")], input="\n".join(lines), stdout=subprocess.PIPE, text=True, check=True
    )
    version, *verdicts = map(json.loads, done.stdout.splitlines())
    assert version.startswith("go1.24.")
    return verdicts


def our_verdict(case: Case) -> str:
    trusted = read_bundle(case.bundle)
    assert bool(trusted) != bool(bundle_problem(case.bundle))
    if not trusted:
        return NO_ROOTS
    try:
        verify_server(list(map(pem, case.shown)), trusted, case.host, NOW)
    except Untrusted as error:
        return str(error)
    return ""


def reason(verdict: str) -> str:
    """Returns the start of a message, without the names and the details of a syntax error."""
    text = verdict.removeprefix("tls: ").removeprefix("failed to verify certificate: ").removeprefix("x509: ")
    return re.split(r'[:("{]|(?<=valid for) (?!any)|(?<=certificate for) ', text)[0].strip()


@pytest.mark.parametrize(
    "seeds", [range(800), pytest.param(range(800, 16_000), marks=pytest.mark.exhaustive)], ids=str
)
def test_generated_chains_get_gos_verdict_for_gos_reason(seeds):
    cases = [Generator(seed).case() for seed in seeds]
    expected = go_verdicts(cases)
    differences = [
        (seed, theirs, ours)
        for seed, theirs, ours in zip(seeds, expected, map(our_verdict, cases), strict=True)
        if reason(theirs) != reason(ours)
    ]
    assert not differences[:10], f"{len(differences)} differences"
    reasons = Counter(map(reason, expected))
    assert reasons[""] > len(cases) // 4
    assert len(reasons) >= 15
