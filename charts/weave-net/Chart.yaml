apiVersion: v2
name: weave-net
description: A pod network and overlay for Kubernetes in the spirit of Weave Net
type: application
version: 0.5.0-dev
appVersion: 0.5.0-dev
kubeVersion: ">=1.29.0-0"
keywords: [cni, network, overlay, weave]
