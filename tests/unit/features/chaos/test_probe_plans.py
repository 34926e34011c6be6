from dataclasses import replace

import pytest

from orchestra.features.chaos.engine.applications import applications_of
from orchestra.features.chaos.engine.probe_plans import concatenate, describe_target, is_answering, plan_probe
from orchestra.objects.probe_traffic import Outage, Traffic
from orchestra.pb import networking
from tests.unit.features.chaos.clusters import CONTAINER, message, service, web


def with_ports(*ports, container=CONTAINER):
    return replace(web("n1", containers=[container]), services=[service(ports=list(ports))])


def with_policy(**spec):
    metadata = {"namespace": "default", "name": "p"}
    policy = message(networking.NetworkPolicy, metadata=metadata, spec={"policyTypes": ["Ingress"], **spec})
    return replace(web("n1"), policies=[policy])


HTTPS = {"name": "a", "readinessProbe": {"httpGet": {"port": 443, "scheme": "HTTPS"}}}


@pytest.mark.parametrize(
    ("inventory", "expected"),
    [
        (web("n1"), "http://web:80/ready"),
        (with_ports({"port": 5432}), "tcp://web:5432"),
        (with_ports({"port": 5432}, {"port": 81, "targetPort": 8080}), "http://web:81/ready"),
        (with_ports({"port": 9, "name": "http-metrics"}), "http://web:9/"),
        (with_ports({"port": 9, "name": "https"}), "tcp://web:9"),
        (with_ports({"port": 443, "name": "http"}, container=HTTPS), "tcp://web:443"),
        (with_ports({"port": 53, "protocol": "UDP"}), "no TCP port"),
        (replace(web("n1"), services=[service(clusterIP="None")]), "no TCP port"),
        (replace(web("n1"), services=[service(selector={"app": "other"})]), "it has no Service"),
        (with_policy(), "NetworkPolicy p"),
        (with_policy(ingress=[{"from": [{"podSelector": {}}]}]), "NetworkPolicy p"),
        (with_policy(ingress=[{}]), "http://web:80/ready"),
        (with_policy(podSelector={"matchLabels": {"app": "other"}}), "http://web:80/ready"),
    ],
)
def test_plans(inventory, expected):
    target, why_not = plan_probe(applications_of(inventory)[0], inventory)
    assert expected in (why_not or describe_target(target))


def test_an_outage_goes_on_across_a_change_of_the_probing_node():
    first = Traffic(10, 200, {"timed out": 40}, 2, (Outage(8, 10),))
    second = Traffic(6, 120, {"timed out": 50}, 1.5, (Outage(0, 1.5), Outage(3, 4)))
    joined = concatenate(first, second)
    assert joined == Traffic(16, 320, {"timed out": 90}, 3.5, (Outage(8, 11.5), Outage(13, 14)))
    assert (is_answering(first), is_answering(joined)) == (False, True)
    assert not is_answering(Traffic(0.5, 10, {"connection refused": 10}, 0.5, ()))
