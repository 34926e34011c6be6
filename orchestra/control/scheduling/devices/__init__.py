"""The scheduler's pure logic for dynamic resource allocation, like kube-scheduler's DynamicResources plugin.

It decides which devices a pod's ResourceClaims get, and so on which nodes the pod can run. It is imported
with the first claim or DeviceClass. `../device_claims.py` connects it to the informers and the store. Start
at `constraints.py`.
"""
