{{/* What depends on the version of Kubernetes. Chart.yaml has the oldest one, and so has weave_cli.migration.nodes. */}}

{{/* Not empty if the cluster can run our ValidatingAdmissionPolicy. That kind is stable since 1.30, and tokens name their node since then. */}}
{{- define "weave-net.canLimitAccount" -}}
{{- /* Without a cluster Helm knows no kinds. */}}
{{- $apis := .Capabilities.APIVersions }}
{{- $hasApi := or ($apis.Has "admissionregistration.k8s.io/v1/ValidatingAdmissionPolicy") (not ($apis.Has "apps/v1/DaemonSet")) }}
{{- if and $hasApi (semverCompare ">=1.30.0-0" .Capabilities.KubeVersion.Version) }}true{{ end }}
{{- end }}
