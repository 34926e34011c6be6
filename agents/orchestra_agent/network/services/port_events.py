"""Builds the events that tell users when a Service and another program want the same node port."""

from orchestra_agent.pod_model.lifecycle.instructions import RecordEvent

# Events are kept for an hour; a port that stays taken is reported again before that.
REPORT_AGAIN_S = 1800.0


def port_event(node: str, port: int, why: str) -> RecordEvent:
    """Returns the event that a node cannot serve a node port, or that it serves the port again.

    `why` is what keeps the node from serving it, and "" once nothing does.
    """
    where = f"port {port} of node {node}"
    if why:
        return RecordEvent("Warning", "NodePortTaken", f"{where} does not lead to the service: {why}", "")
    return RecordEvent("Normal", "NodePortServed", f"{where} leads to the service again", "")


def shadowed_port_event(node: str, port: int, program: str) -> RecordEvent:
    """Returns the warning that the kernel's rules for a node port take the clients of another program.

    `program` names that program, and is "" if it is not known.
    """
    message = (
        f"port {port} of node {node} leads to the service, so {program or 'another program'} gets no clients "
        "there: give one of them another port"
    )
    return RecordEvent("Warning", "NodePortCovers", message, "")
