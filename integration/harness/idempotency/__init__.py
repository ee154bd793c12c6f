"""Requests with keys, and the servers that store the keys."""
