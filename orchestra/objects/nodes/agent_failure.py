"""The Node conditions by which an agent reports its own broken parts. Each exists only while it is true."""

from typing import Final

from orchestra.pb import core

# Its message has the actor's name and its error.
ACTORS_CRASHING: Final = "ActorsCrashing"
# It makes the node not ready. The condition Ready repeats its reason and its message.
AGENT_FAILING: Final = "AgentFailing"
SPAWNER_UNRESPONSIVE: Final = "SpawnerUnresponsive"
VITAL_ACTOR_CRASHING: Final = "VitalActorCrashing"
# The reason of the condition Ready while only the agent is away, and its spawner vouches for the pods.
AGENT_RESTARTING: Final = "AgentRestarting"


def agent_failure(node: core.Node) -> core.NodeCondition | None:
    """Returns the condition AgentFailing if it is True."""
    conditions = node.status.conditions[:]
    return next((each for each in conditions if each.type == AGENT_FAILING and each.status == "True"), None)
