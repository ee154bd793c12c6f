"""Helpers that read what an operator sees: metrics, alerts, traces and the admin UI."""
