"""The limits of probes on nodes."""

import pytest

from orchestra.base.errors import BadRequest
from orchestra.features.chaos.model import probes
from orchestra.objects.probe_traffic import OUTAGE_SECONDS_MIN
from orchestra.pb import core
from orchestra.pb.faults_v1_pb2 import ProbeTarget, StartProbeRequest

WEB = ProbeTarget(namespace="default", service="web", port=80)


def test_many_targets_are_probed_less_often_but_never_look_down() -> None:
    assert [probes.interval_for(each) for each in (1, 10, 50)] == [0.05, 0.05, 0.25]
    assert probes.interval_for(2 * probes.TARGETS_MAX) <= OUTAGE_SECONDS_MIN / 2


@pytest.mark.parametrize(
    ("change", "message"),
    [
        ({"node": ""}, "needs a node"),
        ({"targets": []}, "from 1 to 256 targets, not 0"),
        ({"targets": [WEB] * 257}, "not 257"),
        ({"duration_ms": 0}, "from 1 ms to an hour, not 0 s"),
        ({"duration_ms": 3_601_000}, "not 3601 s"),
        ({"targets": [ProbeTarget(service="web")]}, "needs the namespace"),
        ({"targets": [ProbeTarget(namespace="a", service="b", path="/" * 3000)]}, "at most 2048"),
    ],
)
def test_bad_requests(change: dict[str, object], message: str) -> None:
    with pytest.raises(BadRequest, match=message):
        probes.validate(StartProbeRequest(**{"node": "n1", "targets": [WEB], "duration_ms": 1} | change))


def test_only_tcp_ports_of_real_services_can_be_probed() -> None:
    service = core.Service(spec=core.ServiceSpec(ports=[core.ServicePort(port=53, protocol="UDP")]))
    with pytest.raises(BadRequest, match="cannot be probed, because it has no TCP port"):
        probes.probed_port(service, 53)
    service.spec.type = "ExternalName"
    with pytest.raises(BadRequest, match="only a DNS name"):
        probes.probed_port(service, 53)
