"""Lists what can be reached from where: the answer of Insight.Exposure, and the warnings of `status`.

The leader does not probe. It applies the agents' own rules (`objects/exposure`) to its caches. Each entry of
the list is an *opening*.
"""
