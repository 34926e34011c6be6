"""Applies `pod_model/spec/secret_values.py` to all messages about the containers of one pod."""

from dataclasses import replace

from orchestra.pb import core
from orchestra_agent.pod_model.lifecycle import events
from orchestra_agent.pod_model.lifecycle.plans import container_of
from orchestra_agent.pod_model.spec.configs import ConfigCache
from orchestra_agent.pod_model.spec.secret_values import redact, secret_variables

_WITH_MESSAGE = (events.StartFailed, events.ProbeResult, events.PostStartDone, events.PreStopDone)


class Redactor:
    """Removes the current values of a container's Secrets, and those with which it has started."""

    def __init__(self, configs: ConfigCache, namespace: str) -> None:
        self._configs = configs
        self._namespace = namespace
        # By the name of each container that has such variables.
        self._at_start: dict[str, list[tuple[str, str]]] = {}

    def remember(self, container: core.Container) -> None:
        """Notes the values of a container that is about to start, which keeps them if a Secret changes."""
        if variables := secret_variables(container, self._configs.lookup(self._namespace)):
            self._at_start[container.name] = variables

    def text(self, text: str, container: core.Container) -> str:
        current = secret_variables(container, self._configs.lookup(self._namespace))
        variables = dict.fromkeys((*self._at_start.get(container.name, ()), *current))
        return redact(text, container, variables) if variables else text

    def event(self, event: events.Event, pod: core.Pod) -> events.Event:
        if isinstance(event, _WITH_MESSAGE) and event.message:
            return replace(event, message=self.text(event.message, container_of(pod, event.container)))
        if isinstance(event, events.HealthCheckResult) and event.output:
            return replace(event, output=self.text(event.output, container_of(pod, event.container)))
        return event
