# This folder is a Helm chart: docs/operating/kubernetes.md describes it.
apiVersion: v2
name: spandrel
description: A store for OpenTelemetry traces, with tail sampling built in
type: application
version: 0.4.0
appVersion: "0.4.0"
kubeVersion: ">=1.25.0-0"
