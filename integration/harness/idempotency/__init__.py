"""Helpers for requests with idempotency keys, and for the servers that store the keys."""
