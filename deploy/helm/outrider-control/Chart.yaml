apiVersion: v2
name: outrider-control
description: The quorum of outrider, three nodes that keep configuration and leases for a fleet of sidecars
type: application
version: 0.8.0
appVersion: 0.8.0
