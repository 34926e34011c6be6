"""The parts of the kubelet's API that both masters and agents need. They do no I/O.

An agent serves that API, on its own port and through the masters' `nodes/proxy`.
"""
