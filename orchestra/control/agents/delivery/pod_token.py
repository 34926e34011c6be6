"""The type of the function that signs the ServiceAccount token which is sent to a node along with a new pod.

Sending the token with the pod saves the agent a CreateToken call before it can start the pod.
"""

from collections.abc import Callable

from orchestra.pb import core

# Returns a pod's token, or b"" to send none. If the pod then needs a token, the agent calls CreateToken.
PodTokenSigner = Callable[[core.Pod], bytes]


def no_token(pod: core.Pod) -> bytes:
    """Returns no token, so that the agent requests each token itself."""
    return b""
