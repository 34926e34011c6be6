"""The HTTP/2 connections and calls of the native client and server."""
