"""Code for API objects of any kind: defaulting, validation, updates, deletion and `orchestra explain`.

These modules take what is specific to a kind from its strategy. So they import the strategies, and no
strategy may import them. Start with `lifecycle`, which describes the steps of a create and an update.
"""
