"""The API's side of access control: the right that each method needs, and the services for credentials."""
