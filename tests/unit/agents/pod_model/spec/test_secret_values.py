"""What is left of a Secret's value in a message about a container."""

import pytest

from orchestra.pb import core
from orchestra_agent.pod_model.spec.secret_values import redact, secret_variables

PROGRAM = {"args": ["$(S)"]}
SUB_PATH = {"volumeMounts": [{"subPathExpr": "logs/$(S)"}]}


@pytest.mark.parametrize(
    ("fields", "value", "message", "redacted"),
    [
        (PROGRAM, b"pw", 'exec: "pw"', 'exec: "$(S)"'),
        (PROGRAM, b"S", 'exec: "S"', 'exec: "$(S)"'),
        (PROGRAM, b'a"b\n', 'write ["a\\"b"]', 'write ["$(S)"]'),
        ({"command": ["$(B)"], "env": [{"name": "B", "value": "x$(S)"}]}, b"pw", "xpw", "x$(S)"),
        (
            SUB_PATH,
            b"one//two/",
            "Not a directory: '/v/logs/one/two'",
            "Not a directory: '/v/logs/$(S)/$(S)'",
        ),
        (SUB_PATH, b"x\xff\ty", "too long: 'x\\udcff\\ty'", "too long: '$(S)'"),
        ({}, b"a long token\n", "refused a long token", "refused $(S)"),
        ({}, b"1", "exit code 1", "exit code 1"),
        ({"command": ["postgres"]}, b"postgres", 'exec: "postgres"', 'exec: "postgres"'),
        (PROGRAM, b"", "unchanged", "unchanged"),
    ],
)
def test_a_value_is_replaced_by_the_name_of_its_variable(fields, value, message, redacted):
    container = core.Container(**fields)
    reference = container.env.add(name="S").valueFrom.secretKeyRef
    reference.key = "key"
    variables = secret_variables(container, lambda *_: core.Secret(data={"key": value}))
    assert redact(message, container, variables) == redacted
    assert redact(redacted, container, variables) == redacted


def test_the_warning_about_a_port_has_no_value_either():
    container = core.Container(ports=[{"containerPort": 80}], envFrom=[{"secretRef": {}}])
    variables = secret_variables(container, lambda *_: core.Secret(data={"PORT": b"4711"}))
    assert redact("sets PORT to 4711", container, variables) == "sets PORT to $(PORT)"
