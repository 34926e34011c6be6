"""Builds the Events on a Service whose node port conflicts with another program on the node.

If the node agent's userspace proxy serves the node port, it cannot bind the port, and the other program wins.
If nftables serves it, the rules intercept the packets, and the Service wins. `daemon/reporter.py` records the
first kind of Event, and `netfilter/shadowed_ports.py` the second.

A `RecordEvent` is the data of an Event: its type, reason and message, and a container's name, unused here.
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
        return RecordEvent("Warning", "NodePortTaken", f"{where} does not forward to the service: {why}", "")
    return RecordEvent("Normal", "NodePortServed", f"{where} forwards to the service again", "")


def shadowed_port_event(node: str, port: int, program: str) -> RecordEvent:
    """Returns the warning that the nftables rules for a node port intercept another program's clients.

    `program` is the name of that program, or "" if it is not known.
    """
    message = (
        f"port {port} of node {node} forwards to the service, so {program or 'another program'} "
        "gets no clients there: move the service or the program to another port"
    )
    return RecordEvent("Warning", "NodePortCovers", message, "")
