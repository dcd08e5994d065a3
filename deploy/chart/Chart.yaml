apiVersion: v2
name: gatepass
description: OpenID Connect login for Kubernetes, with short-lived credentials and revocation
type: application
version: 0.11.0
appVersion: 0.11.0
kubeVersion: ">=1.30.0-0"
