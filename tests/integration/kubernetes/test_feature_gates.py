"""The manual has a decision for each feature gate that the reported release of Kubernetes turns on by default."""

import re
from collections import Counter

from orchestra.hosts.local.addresses import free_port
from scripts.installer.programs import ROOT
from tests.integration.kubernetes.real_kubernetes import Programs
from tests.needs import needs

pytestmark = needs("kubernetes", "kubectl", "etcd")

MANUAL = ROOT / "docs/reference/feature-gates.md"
ROW = re.compile(r"^\| (`.+?`) \| (.+?) \|(.*)\|$", re.MULTILINE)


async def gates_that_are_on(folder) -> list[str]:
    """Asks the metrics of kube-apiserver, which knows the gates of all programs. `--help` omits the stable ones."""
    with Programs(folder) as programs:
        admin = await programs.start_api(
            "127.0.0.1", free_port(), "--bind-address=127.0.0.1", "--endpoint-reconciler-type=none"
        )
        metrics = await admin.good("get --raw /metrics")
    return re.findall(r'^kubernetes_feature_enabled\{name="(\w+)".* 1$', metrics, re.MULTILINE)


async def test_each_gate_that_is_on_has_exactly_one_row(tmp_path):
    listed = Counter(
        name for names, _, _ in ROW.findall(MANUAL.read_text()) for name in re.findall(r"\w+", names)
    )
    wanted = Counter(await gates_that_are_on(tmp_path))
    assert sorted(wanted - listed) == [], f"these gates need a row in {MANUAL.name}"
    assert sorted(listed - wanted) == [], "these gates are listed twice, are off, or no longer exist"


def test_each_row_has_a_decision_and_its_reason():
    for names, decision, note in ROW.findall(MANUAL.read_text()):
        assert decision in ("works", "differs", "missing", "not needed"), names
        assert decision == "works" or note.strip(), names
