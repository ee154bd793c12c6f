"""Readers of what an operator sees: metrics, alerts, traces and pages."""
