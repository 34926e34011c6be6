"""The checks that each request passes before its handler runs, like kube-apiserver's filter chain.

`guard.py` takes one request through the checks. `gate.py` holds the state that all requests to one API server
share, and ends the streaming calls, such as watches, of callers that have lost a permission.
`flow_control.py` is API Priority and Fairness, and `audit.py` writes the audit log.
"""
