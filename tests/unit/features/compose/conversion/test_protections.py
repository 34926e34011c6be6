"""A protection in a Compose file is applied, or else it is an error."""

import pytest

from orchestra.features.compose.project import ComposeError
from tests.unit.features.compose.conversion.converting import run, service

PRIVATE = "{exposure: private}"


@pytest.mark.parametrize(
    ("keys", "rest", "expected"),
    [
        (f"x-Orchestra: {PRIVATE}", "", 'did you mean "x-orchestra"'),
        (f"x-orchesta: {PRIVATE}", "", 'did you mean "x-orchestra"'),
        ("x-orchestra.exposure: private", "", 'did you mean "x-orchestra"'),
        ("x-orchestra: {exposur: private}", "", 'did you mean "exposure"'),
        ("x-orchestra: {exposure: }", "", "must be public or private"),
        ("init: true", f"x-orchestra: {PRIVATE}", "belongs directly to a service"),
        (f"deploy: {{x-orchestra: {PRIVATE}}}", "", "belongs directly to a service"),
        (f"ports: [{{target: 80, x-orchestra: {PRIVATE}}}]", "", "belongs directly to a service"),
        ("labels: {x-orchestra.exposure: private}", "", "belongs directly to a service"),
        ("init: true", f"networks: {{default: {{x-orchestra: {PRIVATE}}}}}", "belongs directly to a service"),
        (
            "volumes: [{type: volume, target: /a, x-orchestra: {size: 1g}}]",
            "",
            "belongs directly to a service",
        ),
        ("labels: {orchestra.dev/sign-in: any}", "", "annotation of an Ingress"),
        ("labels: [Orchestra.dev/Sign-In=group:family]", "", "annotation of an Ingress"),
        ("annotations: {orchestra.dev/exposure: private}", "", "x-orchestra: {exposure: private}"),
        ("deploy: {labels: {orchestra.dev/exposur: private}}", "", "x-orchestra: {exposure: private}"),
        ("labels: {orchestra.dev/at-most-one: 'true'}", "", "under the service's `annotations`"),
        (
            "volumes: [db:/a]",
            "volumes: {db: {labels: {orchestra.dev/bakup: 'true'}}}",
            "orchestra.dev/backup",
        ),
        ("init: true", "networks: {default: {labels: {orchestra.dev/backup: 'true'}}}", "kind Network"),
        (f"network_mode: host, x-orchestra: {PRIVATE}", "", "cannot close ports in the host's network"),
        ("logging: {driver: none}", "", "keeps the container's output"),
        ("logging: {driver: syslog, options: {cache-disabled: 'true'}}", "", "keeps the container's output"),
        ("security_opt: [seccomp=./strict.json]", "", "default seccomp profile"),
        ("security_opt: ['label=type:strict_t']", "", "SELinux"),
        ("security_opt: [no-new-privilege]", "", "does not know this option"),
        ("privileged: true, security_opt: [no-new-privileges]", "", "can always gain privileges"),
        ("userns_mode: auto", "", "the node's user ids"),
        ("isolation: hyperv", "", "Windows"),
        ("post_start: [{command: a, user: nobody}, {command: b}]", "", "the same user"),
        (
            "init: true",
            "networks: {default: {driver_opts: {com.docker.network.bridge.enable_icc: 'false'}}}",
            "closed with `internal`",
        ),
        ("init: true", "networks: {default: {driver_opts: {encrypted: ''}}}", "mesh encrypt"),
    ],
)
def test_a_protection_without_effect_is_an_error(keys, rest, expected):
    assert expected in run(service(keys, rest), may_fail=True).notes("error")


@pytest.mark.parametrize("key", ["x_orchestra", "X-Orchestra", "orchestra"])
def test_the_loader_suggests_the_extension(key):
    with pytest.raises(ComposeError, match='did you mean "x-orchestra"'):
        run(service(f"{key}: {PRIVATE}"))


def test_names_in_their_places_and_anchors_pass():
    result = run("""
        x-orchestra-defaults: &defaults
          x-orchestra: {exposure: private}
        services:
          app:
            <<: *defaults
            image: app
            ports: ["80:80"]
            environment: {X_ORCHESTRA: "1"}
            logging: {driver: journald}
            labels: {orchestra.dev/backup: "false", orchestra.dev/devices: /dev/snd}
            annotations: {orchestra.dev/at-most-one: "true"}
    """)
    assert result.all("Service")["app-ports"].metadata.annotations["orchestra.dev/exposure"] == "private"
