"""Serves the HTTP/1.1 connections of a server's port with aiohttp."""
