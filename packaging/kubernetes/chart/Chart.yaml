apiVersion: v2
name: quorate
description: Three PostgreSQL servers with automatic failover. See docs/start/kubernetes.md.
version: 0.2.0
# The plane and the proxy are sidecar containers.
kubeVersion: ">=1.29.0-0"
