"""The methods of `ObjectStore` that write.

`ObjectStore` is the API server's storage layer for API objects, and these methods are its "verbs". It
inherits them from `PodWriter`, which extends `ApplyingWriter`, which extends `Writer`.

Start with `writer.py`, which has create, update, patch and delete. `applying.py` adds client-side and
server-side apply, and `pods.py` adds the verbs that only pods have. Each of the other modules has the details
of one verb. A verb builds a request with the desired object and passes it to `writes/chain.py`, which sets
defaults, runs admission and validation, and commits.
"""
