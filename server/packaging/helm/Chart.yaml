apiVersion: v2
name: tribune
description: Secure Tribune servers, with DNS, logins for pods, and a sync of Services
type: application
version: 0.5.0
appVersion: 0.5.0
kubeVersion: ">= 1.26.0-0"
