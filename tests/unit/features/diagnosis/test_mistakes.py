"""A mistake in a manifest is named, and a correct manifest is not blamed."""

import pytest

from orchestra.features.diagnosis.control.explanations.mistakes import Symptoms, find_mistake
from orchestra.features.diagnosis.control.formatting import did_you_mean
from orchestra.pb import core


def mistake(spec, reason="Error", policy="Always", state="running", **symptoms):
    pod = core.Pod(spec={"restartPolicy": policy, "containers": [spec]})
    status = core.ContainerStatus(state={state: {}}, lastState={"terminated": {"reason": reason}})
    found = find_mistake(Symptoms(pod, pod.spec.containers[0], status, **symptoms))
    return found.text if found else ""


def test_a_split_script():
    assert "only the first item" in mistake({"command": ["/bin/sh", "-c"], "args": ["sleep", "9"]})
    for args in (["sleep 9"], ["--", "sleep 9"], ["$0", "date"], ["sleep 9", "name"]):
        assert not mistake({"command": ["sh", "-c"], "args": args})


def test_a_memory_limit_without_its_unit():
    assert "only 512 bytes" in mistake({"resources": {"limits": {"memory": {"string": "512"}}}})
    assert not mistake({"resources": {"limits": {"memory": {"string": "16Mi"}}}})


def test_a_command_that_ends():
    assert "ends at once" in mistake({}, "Completed")
    assert not mistake({}, "Completed", "OnFailure")
    assert not mistake({}, "Completed", probe_failures=["Liveness probe failed"])


@pytest.mark.parametrize(
    ("failure", "open_ports", "bound_ports", "said"),
    [
        ("refused", [8080], [8080], "asks port 80, but the pod listens on 8080"),
        ("refused", [], [80], "not at the pod's address"),
        ("statuscode: 404", [80], [80], "asks for /hz"),
        ("statuscode: 503", [80], [80], ""),
        ("refused", [], [], ""),
    ],
)
def test_a_probe(failure, open_ports, bound_ports, said):
    action = {"path": "/hz", "port": {"type": 1, "strVal": "web"}}
    spec = {
        "ports": [{"name": "web", "containerPort": 80}],
        "readinessProbe": {"handler": {"httpGet": action}},
    }
    failures = [f"Readiness probe failed: {failure}"]
    text = mistake(spec, probe_failures=failures, open_ports=open_ports, bound_ports=bound_ports)
    assert said in text if said else not text


def test_a_crash_beside_a_sidecar_is_no_wrong_probe():
    spec = {"readinessProbe": {"handler": {"tcpSocket": {"port": {"intVal": 80}}}}}
    symptoms = {"probe_failures": ["Readiness probe failed"], "open_ports": [9100]}
    assert mistake(spec, **symptoms)
    assert not mistake(spec, state="waiting", **symptoms)


@pytest.mark.parametrize("written", ["shpo", "sop", "sshop", "chop", "Shop", "shop-svc"])
def test_a_similar_name(written):
    assert did_you_mean(written, ["blog", "shop", "stock"]) == "Did you mean shop?"
