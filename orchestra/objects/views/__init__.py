"""Views: the API versions in which a built-in kind is served, other than the one in which it is stored.

For example, autoscaling/v1 is a view of the HorizontalPodAutoscaler. Each module defines a `VIEW`, with the
version's own protobuf message and its conversions to and from the stored version. The module is listed in
`VIEWS` in `orchestra.objects.kinds.resources`, which imports it when it is first needed.
"""
