"""Views: the API versions in which a built-in kind is served, other than the one in which it is stored.

For example, autoscaling/v1 is a view of the HorizontalPodAutoscaler. Each module here defines a `VIEW`, with
the version's own protobuf message and its conversions to and from the stored version. The table `VIEWS` in
`orchestra.objects.kinds.resources` lists these modules, and each is imported when it is first needed.
"""
