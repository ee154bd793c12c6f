apiVersion: v2
name: outrider-control
description: The Outrider control plane, three Raft nodes that store configuration and leases for sidecars
type: application
version: 0.9.0
appVersion: 0.9.0
