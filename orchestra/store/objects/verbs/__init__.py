"""The methods of `ObjectStore` that write, as a stack of base classes.

Start with `writer.py`, which has create, update, patch and delete. `applying.py` adds client-side and
server-side apply, and `pods.py` adds the verbs that only pods have. Each verb builds a request with the
desired object and passes it to `writes/chain.py`. Each of the other modules has the details of one verb.
"""
