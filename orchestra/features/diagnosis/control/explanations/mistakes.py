"""Recognizes common mistakes in a manifest from the symptoms of a failing container. It is pure."""

import re
from collections.abc import Collection, Iterator
from typing import Final, NamedTuple

from orchestra.base.units import NS_PER_SECOND
from orchestra.control.scheduling.formatting import abbreviated_list, count_text
from orchestra.objects import intstr
from orchestra.objects.pods.resources import amounts_of
from orchestra.objects.pods.start_order import SERVICE_LABEL
from orchestra.objects.times import ns_of
from orchestra.pb import core

# No program starts with less, so a smaller limit has the wrong unit.
_MEMORY_BYTES_MIN: Final = 64 << 10
_SHELLS: Final = ("sh", "bash", "ash", "dash")
_PROGRAM: Final = re.compile(r"[\w/.][-\w/.]*")
_SHORT_RUN_NS: Final = 10 * NS_PER_SECOND


class Mistake(NamedTuple):
    """Whole sentences, which call the container "it"."""

    text: str
    advice: str


class Symptoms(NamedTuple):
    """What is known about a failing container."""

    pod: core.Pod
    spec: core.Container
    status: core.ContainerStatus
    # The messages of the pod's Unhealthy Events.
    probe_failures: Collection[str] = ()
    # The TCP ports on which the pod listens at its address, and at any address. Both are empty if unknown.
    open_ports: Collection[int] = ()
    bound_ports: Collection[int] = ()


def find_mistake(symptoms: Symptoms) -> Mistake | None:
    """Returns the likeliest mistake, or None if the manifest does not explain the symptoms."""
    checks = _memory_unit, _probes, _split_script, _early_exit
    return next((mistake for check in checks for mistake in check(symptoms)), None)


def _last_exit(status: core.ContainerStatus) -> core.ContainerStateTerminated:
    return status.state.terminated if status.state.HasField("terminated") else status.lastState.terminated


def _memory_unit(symptoms: Symptoms) -> Iterator[Mistake]:
    limit = amounts_of(symptoms.spec.resources.limits).get("memory", 0)
    if 0 < limit < _MEMORY_BYTES_MIN:
        yield Mistake(
            f"Its memory limit is only {count_text(limit, 'byte')}.",
            "Write the limit like `128Mi`. A plain number means bytes, and `m` means thousandths of a byte.",
        )


def _probes(symptoms: Symptoms) -> Iterator[Mistake]:
    spec = symptoms.spec
    probes = {"startup": spec.startupProbe, "liveness": spec.livenessProbe, "readiness": spec.readinessProbe}
    named_ports: dict[int | str, int] = {each.name: each.containerPort for each in spec.ports}
    is_running = symptoms.status.state.HasField("running")
    for name, probe in probes.items():
        handler = probe.handler
        is_http = handler.HasField("httpGet")
        action = handler.httpGet if is_http else handler.tcpSocket
        failures = [each for each in symptoms.probe_failures if each.startswith(name.capitalize())]
        if not failures or not action.HasField("port") or action.host:
            continue
        written = intstr.value_of(action.port)
        port = named_ports.get(written, written)
        if port in symptoms.bound_ports and port not in symptoms.open_ports:
            yield Mistake(
                f"It listens on port {port}, but not at the pod's address, where its {name} probe connects.",
                "Make the application listen on 0.0.0.0.",
            )
        # After a crash, the ports that are still open are those of the other containers.
        elif is_running and symptoms.open_ports and port not in symptoms.open_ports:
            listed = abbreviated_list([str(each) for each in sorted(symptoms.open_ports)])
            yield Mistake(
                f"Its {name} probe asks port {port}, but the pod listens on {listed}.",
                f"Correct the port of its {name}Probe, unless the application opens that port later.",
            )
        elif is_http and failures[0].endswith((": 401", ": 403", ": 404")):
            yield Mistake(
                f"Its {name} probe asks for {handler.httpGet.path[:100]}, "
                f"and gets the status {failures[0][-3:]}.",
                f"Give its {name}Probe a path that exists and needs no login.",
            )


def _split_script(symptoms: Symptoms) -> Iterator[Mistake]:
    match [*symptoms.spec.command, *symptoms.spec.args]:
        # A script of several words, or with a variable, may well be complete. `--` precedes the script.
        case [shell, "-c", script, _, *_] if (
            _PROGRAM.fullmatch(script) and _last_exit(symptoms.status).reason
        ):
            if shell.rpartition("/")[2] in _SHELLS:
                yield Mistake(
                    "Its shell runs only the first item after `-c`, and ignores the others.",
                    'Write the whole script as one item, as in `[sh, -c, "sleep 100"]`.',
                )


def _early_exit(symptoms: Symptoms) -> Iterator[Mistake]:
    pod = symptoms.pod
    ended = _last_exit(symptoms.status)
    must_keep_running = pod.spec.restartPolicy == "Always" and symptoms.spec in pod.spec.containers
    was_short = ns_of(ended.finishedAt) - ns_of(ended.startedAt) < _SHORT_RUN_NS
    # A server that a probe has stopped may also exit with 0.
    was_stopped = any(each.startswith(("Liveness", "Startup")) for each in symptoms.probe_failures)
    if must_keep_running and ended.reason == "Completed" and was_short and not was_stopped:
        once = "remove `restart` from the service" if SERVICE_LABEL in pod.metadata.labels else "use a Job"
        yield Mistake(
            "Its command ends at once without an error, but is expected to keep running.",
            f"Give it a command that stays in the foreground. To run it only once, {once}.",
        )
