"""Environment variables and ports of containers."""

import pytest

from orchestra.objects.pods.dns import hostname_of
from orchestra.pb import core
from orchestra_agent.pod_model.spec.environment import (
    EnvironmentFailure,
    HostPort,
    NodeFacts,
    command_of,
    environment_of,
    expand,
    hardcoded_port,
    port_mismatch,
    variable_name,
)

NODE = NodeFacts("n1", "127.77.0.10", 4000, 8 << 30, {"PATH": "/bin"})


@pytest.mark.parametrize(
    ("text", "expanded"),
    [
        ("$(A)", "1"),
        ("x$(A)y$(B)", "x1y2"),
        ("$$(A)", "$(A)"),
        ("$$$(A)", "$1"),
        ("$(NONE)", "$(NONE)"),
        ("$A ${A} $( A)", "$A ${A} $( A)"),
        ("$(A", "$(A"),
        ("$", "$"),
        ("a$$b", "a$b"),
        ("$(A)$(A)", "11"),
    ],
)
def test_references_are_expanded_as_kubernetes_does(text: str, expanded: str) -> None:
    assert expand(text, {"A": "1", "B": "2"}) == expanded


def pod() -> core.Pod:
    found = core.Pod()
    found.metadata.name, found.metadata.namespace, found.metadata.uid = "web-1", "shop", "u1"
    found.metadata.labels["app"] = "web"
    found.metadata.annotations["note/x"] = "hi"
    found.spec.containers.add(name="main")
    return found


@pytest.mark.parametrize(("host_port", "wanted"), [(80, "3000"), (30001, "30001")])
def test_an_images_variables_stay_unless_its_port_has_moved(host_port, wanted):
    own = {"HOSTNAME": "0.0.0.0", "PORT": "3000", "VOLUME_DATA": "/own"}
    node, ports = (
        NodeFacts("n1", "10.0.0.1", 0, 0, own, kept_image_variables=own),
        [HostPort("", 80, host_port)],
    )
    found = environment_of(pod(), pod().spec.containers[0], node, ports, {"data": "/data"})
    assert found == {**own, "PORT": wanted, "HOST": "10.0.0.1"}
    assert not port_mismatch(ports, found, ["PORT=3000"])


def test_variables_refer_to_earlier_ones_ports_and_volumes() -> None:
    found = pod()
    container = found.spec.containers[0]
    container.env.add(name="A", value="$(PORT)-$(VOLUME_MY_CACHE)")
    container.env.add(name="B", value="$(A)/$(C)")
    container.env.add(name="C", value="c")
    container.env.add(name="PATH", value="/opt:$(PATH)")
    container.command.extend(["serve", "$(PORT_HTTP_ALT)", "$$(A)"])
    ports = [HostPort("", 80, 20001), HostPort("http-alt", 8080, 20002)]
    told = environment_of(found, container, NODE, ports, {"my-cache": "/cache"})
    assert told["A"] == "20001-/cache"
    assert told["B"] == "20001-/cache/$(C)"
    assert told["PATH"] == "/opt:/bin"
    assert (told["HOST"], told["HOSTNAME"]) == ("127.77.0.10", "web-1")
    assert command_of(container, told) == ["serve", "20002", "$(A)"]


@pytest.mark.parametrize(
    ("path", "value"),
    [
        ("metadata.name", "web-1"),
        ("metadata.namespace", "shop"),
        ("metadata.uid", "u1"),
        ("metadata.labels['app']", "web"),
        ("metadata.labels['none']", ""),
        ("metadata.annotations['note/x']", "hi"),
        ("spec.nodeName", "n1"),
        ("status.hostIP", "127.77.0.10"),
        ("status.podIP", "127.77.0.10"),
    ],
)
def test_field_references(path: str, value: str) -> None:
    found = pod()
    entry = found.spec.containers[0].env.add(name="X")
    entry.valueFrom.fieldRef.fieldPath = path
    assert environment_of(found, found.spec.containers[0], NODE, [], {})["X"] == value


@pytest.mark.parametrize(
    ("resource", "divisor", "value"),
    [
        ("requests.cpu", "", "1"),
        ("requests.cpu", "1m", "250"),
        ("limits.cpu", "1m", "4000"),
        ("limits.memory", "", str(8 << 30)),
        ("limits.memory", "1Mi", "8192"),
        ("requests.memory", "1Mi", "64"),
    ],
)
def test_resource_references_round_up_and_default_to_the_node(
    resource: str, divisor: str, value: str
) -> None:
    found = pod()
    container = found.spec.containers[0]
    container.resources.requests["cpu"].string = "250m"
    container.resources.requests["memory"].string = "65000Ki"
    entry = container.env.add(name="X")
    entry.valueFrom.resourceFieldRef.resource = resource
    if divisor:
        entry.valueFrom.resourceFieldRef.divisor.string = divisor
    assert environment_of(found, container, NODE, [], {})["X"] == value


def test_missing_sources_fail_unless_optional() -> None:
    found = pod()
    container = found.spec.containers[0]
    entry = container.env.add(name="X")
    entry.valueFrom.configMapKeyRef.localObjectReference.name = "settings"
    with pytest.raises(EnvironmentFailure, match='configmap "settings" not found'):
        environment_of(found, container, NODE, [], {})
    entry.valueFrom.configMapKeyRef.optional = True
    assert "X" not in environment_of(found, container, NODE, [], {})
    entry.valueFrom.fieldRef.fieldPath = "spec.nope"
    with pytest.raises(EnvironmentFailure, match="unsupported fieldPath"):
        environment_of(found, container, NODE, [], {})


def test_names_fit_what_linux_and_shells_take() -> None:
    assert variable_name("PORT_", "http-alt.1") == "PORT_HTTP_ALT_1"
    found = pod()
    found.metadata.name = "a" * 62 + ".b"
    assert hostname_of(found, "k.test") == "a" * 62


@pytest.mark.parametrize(
    ("variables", "told"),
    [
        ({}, [0, 0]),
        ({"PORT": "5000"}, [5000, 0]),
        ({"PORT_WEB": "5000", "PORT_ADMIN": "5001"}, [5000, 5001]),
        # The port of another program, and a reference that the node resolves.
        ({"PORT": "5432"}, [0, 0]),
        ({"PORT": "5001", "PORT_ADMIN": "$(PORT_WEB)"}, [0, 0]),
    ],
)
def test_hardcoded_port_of_a_variable(variables: dict[str, str], told: list[int]) -> None:
    container = pod().spec.containers[0]
    for name, value in variables.items():
        container.env.add(name=name, value=value)
    container.ports.add(name="web", containerPort=5000)
    container.ports.add(name="admin", containerPort=5001)
    assert [hardcoded_port(container, port) for port in container.ports] == told


def test_port_mismatch_names_the_variable() -> None:
    ports = [HostPort("web", 5000, 20001), HostPort("", 5001, 20002)]
    right = {"PORT": "20001", "PORT_WEB": "20001"}
    assert port_mismatch(ports, right) == ""
    assert port_mismatch((), {"PORT": "1"}) == ""
    said = port_mismatch(ports, {**right, "PORT": "5000"})
    assert said.startswith(
        "the manifest sets PORT to 5000, but on this node port 5000 of the container is 20001"
    )
    assert "sets PORT_WEB to 7" in port_mismatch(ports, {**right, "PORT_WEB": "7"})
