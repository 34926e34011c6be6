"""The REST subresources that reach a running pod: log, exec, attach, portforward and proxy.

Their requests go through the agent on the pod's node.
"""
