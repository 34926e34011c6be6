"""The methods of `ObjectStore` that write.

It inherits them from `PodWriter`, which extends `ApplyingWriter`, which extends `Writer`. Start with
`writer.py`. A verb builds a request with the desired object and passes it to the write chain, which sets
defaults, runs admission and validation, and commits.
"""
