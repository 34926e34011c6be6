"""The Node condition ActorsCrashing, which exists only while an actor of the agent keeps crashing."""

from typing import Final

# Its message has the actor's name and its error.
ACTORS_CRASHING: Final = "ActorsCrashing"
