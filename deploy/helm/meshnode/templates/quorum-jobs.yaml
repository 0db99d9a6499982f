{{- /* Nothing can veto the StatefulSet controller's deletions, so these hooks refuse a change before it is applied. */}}
{{- if eq .Values.store.type "builtin" }}
{{- $copies := .Values.store.builtin.replicas }}
{{- $live := lookup "apps/v1" "StatefulSet" .Release.Namespace .Release.Name | dig "metadata" "annotations" dict }}

{{- /* An upgrade deletes the pods beyond .Values.replicas at once, and restarts the others if their template changes. */}}
{{- $upgrade := list }}
{{- range (lookup "v1" "Pod" .Release.Namespace "").items }}
  {{- $ordinal := splitList "-" .metadata.name | last | atoi }}
  {{- if and (eq .metadata.name (print $.Release.Name "-" $ordinal)) (ge $ordinal (int $.Values.replicas)) (eq .status.phase "Running") }}
    {{- $upgrade = append $upgrade .metadata.name }}
  {{- end }}
{{- end }}
{{- $restarts := ne (get $live "meshnode/template") (include "meshnode.template" . | sha256sum) }}
{{- if and $restarts (gt (get $live "meshnode/store-replicas" | default $copies | int) 1) }}
  {{- $upgrade = append $upgrade "--tolerate=1" }}
{{- end }}
{{- /* Helm can carry values over to later upgrades, so only a new reason skips the check. */}}
{{- if and .Values.skipQuorumCheck (ne (toString .Values.skipQuorumCheck) (get $live "meshnode/skip-quorum-check")) }}
  {{- $upgrade = list }}
{{- end }}

{{- /* A rollback runs the hook as it was rendered for the target revision, so that hook cannot depend on lookup. */}}
{{- $rollback := ternary (list "--tolerate=1") list (gt (int $copies) 1) }}

{{- range $operation, $args := dict "upgrade" $upgrade "rollback" $rollback }}
{{- if $args }}
---
apiVersion: batch/v1
kind: Job
metadata:
  name: {{ $.Release.Name }}-{{ $operation }}
  annotations:
    helm.sh/hook: pre-{{ $operation }}
    helm.sh/hook-delete-policy: before-hook-creation,hook-succeeded
    helm.sh/hook-output-log-policy: hook-failed
spec:
  backoffLimit: 0
  template:
    spec:
      {{- include "meshnode.storeCommand" (list $ "Never" (concat (list "can-stop" "--timeout=5s") $args)) | nindent 6 }}
{{- end }}
{{- end }}
{{- end }}
