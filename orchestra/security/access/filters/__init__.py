"""What each request passes before its handler runs, like kube-apiserver's chain of filters.

`guard.py` takes one request through the steps. `gate.py` holds the state that all requests of a master share,
and ends the streams of callers that have lost a right. `flow_control.py` is API priority and fairness, and
`audit.py` writes the audit log.
"""
