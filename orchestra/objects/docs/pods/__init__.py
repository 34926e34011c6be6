"""The texts that `orchestra explain` and the OpenAPI documents show for the fields of a pod."""
