"""Views: further API versions of a built-in kind, whose objects are stored in only one version.

For example, autoscaling/v1 is a view of the HorizontalPodAutoscaler. Each module defines a `VIEW`, with the
version's own protobuf message and its conversions to and from the stored version. The module is listed in
`VIEWS` in `orchestra.objects.kinds.resources`, which imports it when it is first needed.
"""
