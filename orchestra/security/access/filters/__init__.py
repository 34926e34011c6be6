"""The checks that each request passes before its handler runs, like kube-apiserver's filter chain.

`guard.py` takes one request through the checks. `gate.py` holds the state that all requests of a master
share, and ends the streams of callers that have lost a permission. `flow_control.py` is API Priority and
Fairness, and `audit.py` writes the audit log.
"""
