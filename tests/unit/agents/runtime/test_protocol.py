"""The typed messages between the agent and its spawner."""

import re
import typing
from pathlib import Path

from orchestra_agent import runtime
from orchestra_agent.runtime.spawner import config, defaults
from orchestra_agent.runtime.spawner.protocol import request_parts, requests


def test_keys_of_messages_are_read_by_subscript() -> None:
    """mypy reports a misspelled key in a subscript, but accepts one in `.get()`."""
    unchecked = re.compile(r"\b(?:request|config|security|reply|state|event|header)\.get\([^)]*\)")
    sources = (path.read_text() for path in Path(runtime.__file__).parent.rglob("*.py"))
    # If this key is misspelled, the result has the type `object`, and mypy refuses its next use.
    assert [call for source in sources for call in unchecked.findall(source)] == ['reply.get("given", [])']


def test_a_start_request_of_the_last_release_gets_every_key() -> None:
    new_keys = {"view", "log_surplus_s"}
    request = dict.fromkeys(typing.get_type_hints(requests.ReceivedStart).keys() - new_keys)
    completed = defaults.container_config(defaults.completed_request(request, "start"))
    assert completed.keys() == typing.get_type_hints(config.ProcessConfig).keys()
    assert completed.keys() == defaults.blank_config().keys()


def test_the_settings_of_a_container_that_has_outlived_upgrades_get_every_key() -> None:
    security = {"user": 1, "group": 2, "capabilities": 3, "seccomp": "default"}
    completed = defaults.completed_security(security)
    assert completed.keys() == typing.get_type_hints(request_parts.SecuritySettings).keys()
    assert completed.items() >= security.items()
