"""Builds the Events on a Service whose node port conflicts with another program on the node.

The agent serves a node port in one of two ways. Its userspace proxy listens on the port and relays the
connections, which fails if another program has bound the port. Or its nftables rules redirect the packets,
and then the other program gets no clients.
"""

from orchestra_agent.pod_model.lifecycle.instructions import RecordEvent

# Events expire after an hour, so a conflict that persists is reported again after this many seconds.
REPORT_AGAIN_S = 1800.0


def port_event(node: str, port: int, why: str) -> RecordEvent:
    """Returns the Event that the userspace proxy cannot serve a node port, or that it serves the port again.

    `why` is the cause of the failure, or "" if the port works again.
    """
    where = f"port {port} of node {node}"
    if why:
        message = f"{where} does not forward to the service: {why}"
        return RecordEvent("Warning", "NodePortTaken", message, container="")
    return RecordEvent("Normal", "NodePortServed", f"{where} forwards to the service again", container="")


def shadowed_port_event(node: str, port: int, program: str) -> RecordEvent:
    """Returns the warning that the nftables rules for a node port intercept another program's clients.

    `program` is the name of that program, or "" if it is not known.
    """
    message = (
        f"port {port} of node {node} forwards to the service, so {program or 'another program'} "
        "gets no clients there: move the service or the program to another port"
    )
    return RecordEvent("Warning", "NodePortCovers", message, container="")
