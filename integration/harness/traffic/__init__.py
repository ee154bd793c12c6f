"""Helpers for the tests of batches, pipelining, retries, restarts and overload."""
