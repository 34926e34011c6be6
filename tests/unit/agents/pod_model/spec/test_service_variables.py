"""Environment variables for Services."""

from typing import Any

import pytest

from orchestra.pb import core
from orchestra_agent.pod_model.spec.service_variables import service_variables


def service(name: str, *ports: dict[str, Any], **spec: Any) -> core.Service:
    made = core.Service()
    made.metadata.name = name
    made.spec.type = "NodePort"
    for port in ports:
        made.spec.ports.add(**port)
    for field, value in spec.items():
        setattr(made.spec, field, value)
    return made


def test_first_port_is_the_services() -> None:
    web = service("my-web", {"name": "http", "port": 80, "nodePort": 30080}, {"port": 443, "nodePort": 30443})
    told = service_variables([web], "10.0.0.1")
    assert told["MY_WEB_SERVICE_HOST"] == "10.0.0.1"
    assert told["MY_WEB_SERVICE_PORT"] == told["MY_WEB_SERVICE_PORT_HTTP"] == "30080"
    assert told["MY_WEB_PORT"] == told["MY_WEB_PORT_80_TCP"] == "tcp://10.0.0.1:30080"
    assert told["MY_WEB_PORT_443_TCP_PORT"] == "30443"


@pytest.mark.parametrize(
    "silent",
    [
        service("a", {"port": 80}),
        service("a", {"port": 53, "nodePort": 30053, "protocol": "UDP"}),
        service("a", {"port": 80, "nodePort": 30080}, externalTrafficPolicy="Local"),
    ],
)
def test_unreachable_services_have_no_variables(silent: core.Service) -> None:
    assert service_variables([silent], "10.0.0.1") == {}


def test_an_ipv6_address_has_brackets_before_a_port() -> None:
    told = service_variables([service("web", {"port": 80, "nodePort": 30080})], "fd00::2")
    assert told["WEB_PORT"] == told["WEB_PORT_80_TCP"] == "tcp://[fd00::2]:30080"
    assert told["WEB_SERVICE_HOST"] == "fd00::2"
