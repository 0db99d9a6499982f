{{- if ne (toString .Values.store.init) "false" }}
# The nodes become ready without a store, so "helm --wait" reaches this hook. It does not run after
# an upgrade, which would turn lost volumes or a mistyped URL into an empty store.
apiVersion: batch/v1
kind: Job
metadata:
  name: {{ .Release.Name }}-init
  annotations:
    helm.sh/hook: post-install
    helm.sh/hook-delete-policy: before-hook-creation,hook-succeeded
spec:
  backoffLimit: 20 # it fails until the first node listens
  template:
    spec:
      {{- include "meshnode.storeCommand" (list . "OnFailure" (list "init" (print "--nodes=" .Values.replicas))) | nindent 6 }}
{{- end }}
