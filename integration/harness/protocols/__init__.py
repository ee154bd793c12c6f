"""Peers that speak HTTP/2, gRPC, TLS or DNS, and malformed requests."""
