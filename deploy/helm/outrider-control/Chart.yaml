apiVersion: v2
name: outrider-control
description: The Outrider control plane, three Raft nodes that store configuration and leases for sidecars
type: application
version: 1.0.0-rc.3
appVersion: 1.0.0-rc.3
