"""The program that makes a node's key and asks a master for its certificate.

It is a process of its own for two reasons: the agent stays without the megabytes of `cryptography`, and
masters do not trust the agent's own local connections (see tag_as_relay). It reads a JoinOrder as JSON from
standard input, and prints the reason if it fails.

This is only the entry point, which makes the imports of `join_request.py` cheaper.
"""

import sys

from orchestra.base.startup.fast_imports import use_fast_imports
from orchestra.base.startup.garbage_collection import pause_collections, skip_last_collections
from orchestra.base.startup.lazy_protobuf import defer_python_messages

if __name__ == "__main__":
    pause_collections()
    use_fast_imports()
    skip_last_collections()
    defer_python_messages()
    from orchestra_agent.masters.identity.join_request import main

    sys.exit(main())
