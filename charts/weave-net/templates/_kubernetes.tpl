{{/* What depends on the version of Kubernetes. Chart.yaml has the oldest one, and so has weave_cli.migration.nodes. */}}

{{/* Not empty if the cluster can run our ValidatingAdmissionPolicy. That kind is stable since 1.30, and tokens name their node since then. */}}
{{- define "weave-net.canLimitAccount" -}}
{{- /* Without a cluster Helm knows no kinds. */}}
{{- $apis := .Capabilities.APIVersions }}
{{- $hasApi := or ($apis.Has "admissionregistration.k8s.io/v1/ValidatingAdmissionPolicy") (not ($apis.Has "apps/v1/DaemonSet")) }}
{{- if and $hasApi (semverCompare ">=1.30.0-0" .Capabilities.KubeVersion.Version) }}true{{ end }}
{{- end }}

{{/*
Not empty unless the operator has chosen an AppArmor profile. From Linux 6.17, the default profile of older runtimes can
refuse all Unix sockets, and our services talk over those.
*/}}
{{- define "weave-net.leavesAppArmor" -}}
{{- $given := toJson (pick .Values "podSecurityContext" "securityContext" "podAnnotations") }}
{{- if not (regexMatch "\"(appArmorProfile\"|container[.]apparmor[.]security[.])" $given) }}true{{ end }}
{{- end }}

{{/* Not empty if pods have the field appArmorProfile. */}}
{{- define "weave-net.hasAppArmorField" -}}
{{- if semverCompare ">=1.30.0-0" .Capabilities.KubeVersion.Version }}true{{ end }}
{{- end }}

{{/*
The annotations that Kubernetes 1.29 takes instead of that field. A manifest has both, because it may be applied to any
version. Helm keeps them after it has taken a manifest over: it could not remove that of a container otherwise.
The argument is a list: the root context, and the names of containers.
*/}}
{{- define "weave-net.appArmorAnnotations" -}}
{{- $root := first . }}
{{- $agents := lookup "apps/v1" "DaemonSet" $root.Release.Namespace $root.Values.name }}
{{- $isInUse := dig "spec" "template" "metadata" "annotations" "container.apparmor.security.beta.kubernetes.io/gossip" "" $agents }}
{{- $fieldIsEnough := and (include "weave-net.hasAppArmorField" $root) (include "weave-net.seesCluster" $root) (not $isInUse) }}
{{- if and (include "weave-net.leavesAppArmor" $root) (not $fieldIsEnough) }}
{{- range compact (rest .) }}
container.apparmor.security.beta.kubernetes.io/{{ . }}: unconfined
{{- end }}
{{- end }}
{{- end }}
