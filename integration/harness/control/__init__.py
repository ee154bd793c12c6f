"""Helpers for the tests of the control plane: quorums, their clients, gossip and rollouts."""
