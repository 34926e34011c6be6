"""The methods of `ObjectStore` that write.

`writer.py` has create, update, patch and delete, `applying.py` adds both kinds of apply, and `pods.py` adds
what only pods have. Each method makes the wanted object, and hands it to `writes/chain.py`. The other modules
have the details of one verb each.
"""
