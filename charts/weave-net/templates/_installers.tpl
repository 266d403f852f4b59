{{/*
Names the object of an installer that uninstalls this revision if it fails, to install it again. A hook cannot tell
that from a wanted uninstall. So such a revision does not clean the nodes, and keeps the mesh secret.
*/}}
{{- define "weave-net.reinstaller" -}}
{{- include "weave-net.reinstallingHelmChart" . }}{{ include "weave-net.reinstallingHelmRelease" . }}
{{- end }}

{{/* k3s and RKE2. A HelmChartConfig of the same name overrides the policy. */}}
{{- define "weave-net.reinstallingHelmChart" -}}
{{- if .Capabilities.APIVersions.Has "helm.cattle.io/v1/HelmChart" }}
{{- range dig "items" list (lookup "helm.cattle.io/v1" "HelmChart" "" "") }}
{{- if and (eq .metadata.name $.Release.Name) (eq ((.spec).targetNamespace | default .metadata.namespace) $.Release.Namespace) }}
{{- $config := dict }}
{{- if $.Capabilities.APIVersions.Has "helm.cattle.io/v1/HelmChartConfig" }}
{{- $config = lookup "helm.cattle.io/v1" "HelmChartConfig" .metadata.namespace .metadata.name }}
{{- end }}
{{- if eq (coalesce ($config.spec).failurePolicy (.spec).failurePolicy "reinstall") "reinstall" -}}
HelmChart {{ .metadata.namespace }}/{{ .metadata.name }}
{{- end }}
{{- end }}
{{- end }}
{{- end }}
{{- end }}

{{/* Flux. The remediation of an install is always an uninstall, and that of an upgrade by default a rollback. */}}
{{- define "weave-net.reinstallingHelmRelease" -}}
{{- if .Capabilities.APIVersions.Has "helm.toolkit.fluxcd.io/v2/HelmRelease" }}
{{- range dig "items" list (lookup "helm.toolkit.fluxcd.io/v2" "HelmRelease" "" "") }}
{{- $spec := .spec | default dict }}
{{- $name := $spec.releaseName | default (list $spec.targetNamespace .metadata.name | compact | join "-") }}
{{- if and (eq $name $.Release.Name) (eq ($spec.targetNamespace | default .metadata.namespace) $.Release.Namespace) }}
{{- $remedy := dig (ternary "install" "upgrade" $.Release.IsInstall) "remediation" dict $spec }}
{{- if and (or $remedy.retries $remedy.remediateLastFailure) (or $.Release.IsInstall (eq (toString $remedy.strategy) "uninstall")) -}}
HelmRelease {{ .metadata.namespace }}/{{ .metadata.name }}
{{- end }}
{{- end }}
{{- end }}
{{- end }}
{{- end }}
