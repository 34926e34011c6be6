"""The checks that each request passes before its handler runs, like kube-apiserver's filter chain.

`guard.py` takes one request through the checks, and `web_context.py` adapts an HTTP request for it. `gate.py`
authenticates and authorizes the callers. It also ends an open stream, such as a watch, if its caller loses
the permission for it. `flow_control.py` is API Priority and Fairness, and `audit.py` writes the audit log.
"""
