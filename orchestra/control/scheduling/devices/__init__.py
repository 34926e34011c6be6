"""The scheduler's pure logic for dynamic resource allocation, like kube-scheduler's DynamicResources plugin.

It decides which devices a pod's ResourceClaims get, and so on which nodes the pod can run. It is imported
with the first pod that has a claim. `../device_claims.py` connects it to the informers and the store.

    pacing       limits the share of the scheduler's time that the searches take
    simulation   allocates and frees devices hypothetically, for `orchestra why` and the node autoscaler
    constraints  finds the nodes on which all of a pod's claims can be allocated
    allocator    searches for the devices on one node
    requests     the requests of a claim, combined with their DeviceClasses
    inventory    the devices of all ResourceSlices, and which of them are in use
"""
